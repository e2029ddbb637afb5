package raftdv_test

import (
	"context"
	"fmt"
	"log"
	"net/http/httptest"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/raftdv"
)

// inbox stands in for a raft node. A real program passes each message to raft.Node.Step.
type inbox chan *raftpb.Message

func (in inbox) Process(_ context.Context, m *raftpb.Message) error {
	select {
	case in <- m:
	default: // Raft tolerates lost messages.
	}
	return nil
}

func (inbox) IsIDRemoved(uint64) bool                    { return false }
func (inbox) ReportUnreachable(uint64)                   {}
func (inbox) ReportSnapshot(uint64, raft.SnapshotStatus) {}

// startMember starts a transport and serves its handler at a peer URL.
func startMember(id types.ID, node inbox) (transport *raftdv.Transport, url string, stop func()) {
	server := httptest.NewUnstartedServer(nil)
	url = "http://" + server.Listener.Addr().String()
	transport = &raftdv.Transport{
		ID:        id,
		ClusterID: 0x1000,
		URLs:      types.MustNewURLs([]string{url}),
		Raft:      node,
		ErrorC:    make(chan error, 1),
	}
	if err := transport.Start(); err != nil {
		log.Fatal(err)
	}
	server.Config.Handler = transport.Handler()
	server.Start()
	return transport, url, func() {
		transport.Stop()
		server.Config.Close()
	}
}

// This example connects two members and sends a heartbeat from one to the other. The directory
// docs/examples/kv contains a complete program with a raft node.
func Example() {
	received := make(inbox, 1)
	leader, leaderURL, stopLeader := startMember(1, make(inbox))
	defer stopLeader()
	follower, followerURL, stopFollower := startMember(2, received)
	defer stopFollower()
	leader.AddPeer(2, []string{followerURL})
	follower.AddPeer(1, []string{leaderURL})

	// Messages are dropped until the members have connected, so repeat the heartbeat as raft does.
	heartbeat := &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: new(uint64(7))}
	for {
		leader.Send([]*raftpb.Message{heartbeat})
		select {
		case m := <-received:
			fmt.Printf("received %v from member %d in term %d\n", m.GetType(), m.GetFrom(), m.GetTerm())
			return
		case <-time.After(100 * time.Millisecond):
		}
	}
	// Output: received MsgHeartbeat from member 1 in term 7
}

func ExampleConfig_Validate() {
	cfg := raftdv.Config{Elections: raftdv.ElectionsOn}
	fmt.Println(cfg.Validate())

	cfg.Members = func() raftdv.Members {
		return raftdv.MembersOf(&raftpb.ConfState{Voters: []uint64{1, 2, 3}})
	}
	fmt.Println(cfg.Validate())
	// Output:
	// elections require the cluster membership: set Config.Members
	// <nil>
}

func ExampleMembersOf() {
	// raft.Node.ApplyConfChange returns the ConfState.
	members := raftdv.MembersOf(&raftpb.ConfState{Voters: []uint64{1, 2, 3}, Learners: []uint64{4}})
	members.Epoch = 17   // the index of the entry that changed the configuration
	members.Applied = 42 // the applied index
	fmt.Println("voters:", members.Voters, "learners:", members.Learners)
	// Output: voters: [1 2 3] learners: [4]
}
