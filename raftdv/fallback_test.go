package raftdv

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/fabric/mesh"
)

// startWithFallback starts member 1 of the voters 1 and 2, which has no URL for member 2 and no Ready loop.
func startWithFallback(t *testing.T, s raft.Storage) (*Node, error) {
	const url = "http://10.0.0.1:2380"
	listener, dial, err := new(memnet.Network).Attach(url)
	must(t, err)

	return StartNode(raftConfig(1, s), []raft.Peer{{ID: 1}, {ID: 2}}, Config{
		Network:  mesh.Config{Peers: map[fabric.MemberID]string{1: url}, Listener: listener, Dial: dial},
		Dir:      t.TempDir(),
		Fallback: true,
	})
}

func messageTo1(typ raftpb.MessageType, from, term uint64) *raftpb.Message {
	return &raftpb.Message{Type: &typ, From: &from, To: new(uint64(1)), Term: &term, Entries: []*raftpb.Entry{{}}}
}

func TestStepAcceptsOnlyWhatPlainRaftSends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, err := startWithFallback(t, raft.NewMemoryStorage())
		must(t, err)
		defer n.Stop()

		ctx := t.Context()
		wantError(t, n.Step(ctx, messageTo1(raftpb.MsgProp, 2, 5)), "which raft never sets")
		wantError(t, n.Step(ctx, messageTo1(raftpb.MsgHeartbeat, 1, 5)), "under the ID of its receiver")
		wantError(t, n.Step(ctx, messageTo1(raftpb.MsgApp, 2, 5)), "not consecutive")

		// A former leader forwards a member's request back to it.
		must(t, n.Step(ctx, messageTo1(raftpb.MsgReadIndex, 1, 0)))

		n.Stop()
		wantError(t, n.Step(ctx, messageTo1(raftpb.MsgHeartbeat, 2, 5)), raft.ErrStopped.Error())
	})
}

func TestStepOfSnapshotDoesNotWaitForReadyLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, err := startWithFallback(t, raft.NewMemoryStorage())
		must(t, err)
		defer n.Stop()
		synctest.Wait() // The first Ready is outstanding now.

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for range 3 {
			must(t, n.Step(ctx, messageTo1(raftpb.MsgSnap, 2, 5)))
		}
	})
}

func TestFallbackRefusesSnapshotStreamer(t *testing.T) {
	type streamingStorage struct {
		raft.Storage
		SnapshotStreamer
	}

	_, err := startWithFallback(t, streamingStorage{Storage: raft.NewMemoryStorage()})
	wantError(t, err, "is a SnapshotStreamer")
}
