package admin_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"os"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/admin"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

// This example serves the admin API and queries the state of a node through it.
func ExampleServer() {
	dir, err := os.MkdirTemp("", "raftdv")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	node, err := raftdv.StartNode(
		&raft.Config{
			ID:              0xa,
			ElectionTick:    10,
			HeartbeatTick:   1,
			Storage:         raft.NewMemoryStorage(),
			MaxSizePerMsg:   1 << 20,
			MaxInflightMsgs: 256,
		},
		[]raft.Peer{{ID: 0xa}},
		raftdv.Config{Network: mesh.Config{ClusterID: 0x1000, Peers: map[fabric.MemberID]string{0xa: "http://127.0.0.1:0"}}, Dir: dir},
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
	admin.NewServer(node).Register(server, admin.Authorizer{}) // read-only
	go server.Serve(listener)
	defer server.Stop()

	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	r, err := adminpb.NewAdminClient(conn).State(context.Background(), &adminpb.StateRequest{})
	if err != nil {
		log.Fatal(err)
	}
	var state status.Member
	if err := json.Unmarshal([]byte(r.GetMemberJson()), &state); err != nil {
		log.Fatal(err)
	}
	fmt.Printf("member %s of cluster %s has %d peers\n", state.Member, state.Cluster, len(state.Peers))
	// Output: member 10 of cluster 1000 has 0 peers
}
