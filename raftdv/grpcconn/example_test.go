package grpcconn_test

import (
	"fmt"

	"google.golang.org/grpc"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/raftdv/grpcconn"
)

// This example describes the network of a program that already has a gRPC server and a client
// connection to each other member.
func Example() {
	server := grpc.NewServer()               // the program's server, which does not serve yet
	clients := map[string]*grpc.ClientConn{} // the program's connections, by host:port

	network := mesh.Config{
		ClusterID: 0x1000,
		Peers:     map[fabric.MemberID]string{1: "http://10.0.0.1:9000", 2: "http://10.0.0.2:9000", 3: "http://10.0.0.3:9000"},
		Listener:  grpcconn.Listen(server),
		Dial: grpcconn.Dialer(func(addr string) (grpc.ClientConnInterface, error) {
			if cc, ok := clients[addr]; ok {
				return cc, nil
			}
			return nil, fmt.Errorf("no connection to %s", addr)
		}),
	}
	defer network.Listener.Close()

	for name := range server.GetServiceInfo() {
		fmt.Println(name)
	}
	// Output: raftdv.v1.Peer
}
