package admin_test

import (
	"context"
	"fmt"
	"log"
	"net"
	"os"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/admin"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

// This example serves the admin API and queries the state of a node through it.
func ExampleRegister() {
	dir, err := os.MkdirTemp("", "raftdv")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	node, err := raftdv.StartNode(
		&raft.Config{ID: 0xa, ElectionTick: 10, HeartbeatTick: 1, Storage: raft.NewMemoryStorage(), MaxSizePerMsg: 1 << 20, MaxInflightMsgs: 256},
		[]raft.Peer{{ID: 0xa}},
		raftdv.Config{Network: raftdv.Network{ClusterID: 0x1000, Peers: map[uint64]string{0xa: "http://127.0.0.1:0"}, Dir: dir}},
	)
	if err != nil {
		log.Fatal(err)
	}
	defer node.Stop() // A real program also runs the node's Ready loop.

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	server := grpc.NewServer()
	admin.Register(server, admin.Authorizer{}) // read-only
	go server.Serve(listener)
	defer server.Stop()

	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	status, err := adminpb.NewAdminClient(conn).Status(context.Background(), &adminpb.StatusRequest{})
	if err != nil {
		log.Fatal(err)
	}
	for _, m := range status.GetMembers() {
		state := admin.StateFromProto(m)
		fmt.Printf("member %s of cluster %s has %d peers\n", state.Member, state.Cluster, len(state.Peers))
	}
	// Output: member a of cluster 1000 has 0 peers
}
