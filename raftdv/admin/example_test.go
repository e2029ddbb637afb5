package admin_test

import (
	"context"
	"fmt"
	"log"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/transport"
	"github.com/raftdv/dv/raftdv/admin"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

// idleRaft stands in for the program's raft node.
type idleRaft struct{}

func (idleRaft) Process(context.Context, *raftpb.Message) error { return nil }
func (idleRaft) IsIDRemoved(uint64) bool                        { return false }
func (idleRaft) ReportUnreachable(uint64)                       {}
func (idleRaft) ReportSnapshot(uint64, raft.SnapshotStatus)     {}

// This example serves the admin API and queries the state of a transport through it.
func ExampleRegister() {
	member := &transport.Transport{
		ID:        0xa,
		ClusterID: 0x1000,
		Raft:      idleRaft{},
		Config:    transport.Config{Fabrics: []string{transport.FabricStream}},
	}
	if err := member.Start(); err != nil {
		log.Fatal(err)
	}
	defer member.Stop()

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
