package multiraft_test

import (
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/raftdv/multiraft"
)

// This example runs 100 groups on three hosts in one process, and commits an entry in one of them.
func Example() {
	peers, listeners := map[fabric.MemberID]string{}, map[fabric.MemberID]net.Listener{}
	for id := fabric.MemberID(1); id <= 3; id++ {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		check(err)
		peers[id], listeners[id] = "http://"+l.Addr().String(), l
	}

	applied := make(chan string, len(peers))
	hosts := map[fabric.MemberID]*multiraft.Host{}
	for id := range peers {
		dir, err := os.MkdirTemp("", "multiraft")
		check(err)
		defer os.RemoveAll(dir)
		host, err := multiraft.Start(multiraft.Config{ID: id, Dir: dir, Network: mesh.Config{Peers: peers, Listener: listeners[id]}})
		check(err)
		defer host.Stop()
		hosts[id] = host

		// Every replica of a new group starts from the same snapshot and hard state.
		logs := map[multiraft.GroupID]*raft.MemoryStorage{}
		for group := range multiraft.GroupID(100) {
			logs[group] = raft.NewMemoryStorage()
			check(logs[group].ApplySnapshot(&raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{
				Index: new(uint64(1)), Term: new(uint64(1)), ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}},
			}}))
			check(logs[group].SetHardState(&raftpb.HardState{Term: new(uint64(1)), Commit: new(uint64(1))}))
			check(host.AddGroup(group, &raft.Config{Storage: logs[group]}))
		}
		go serve(host, logs, applied)
	}

	// The proposal waits for a leader, on whichever host that is.
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	check(hosts[1].Propose(ctx, 42, []byte("hello")))
	for range hosts {
		fmt.Println(<-applied)
	}
	// Output:
	// group 42 applied hello
	// group 42 applied hello
	// group 42 applied hello
}

// serve is the Ready loop of a host. It returns when the host stops.
func serve(host *multiraft.Host, logs map[multiraft.GroupID]*raft.MemoryStorage, applied chan<- string) {
	for batch := range host.Ready() {
		for _, rd := range batch {
			check(rd.Err) // A real program replaces the stopped replica, and serves its other groups.
			if !raft.IsEmptySnap(rd.Snapshot) {
				check(logs[rd.Group].ApplySnapshot(rd.Snapshot))
			}
			check(logs[rd.Group].Append(rd.Entries))
			if !raft.IsEmptyHardState(rd.HardState) {
				check(logs[rd.Group].SetHardState(rd.HardState))
			}
		}
		// A real program writes the batch to disk as well, and syncs here.
		for _, rd := range batch {
			for _, e := range rd.CommittedEntries {
				if len(e.Data) > 0 {
					applied <- fmt.Sprintf("group %d applied %s", rd.Group, e.Data)
				}
			}
		}
		host.Advance()
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
