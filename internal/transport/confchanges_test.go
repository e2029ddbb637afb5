package transport

import (
	"context"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/peertest"
)

// confChangeProposal returns a proposal of member 2 for member 1 that removes member 9.
func confChangeProposal(t *testing.T) *raftpb.Message {
	data, err := proto.Marshal(&raftpb.ConfChange{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: new(uint64(9))})
	if err != nil {
		t.Fatal(err)
	}
	return proposalOf(raftpb.EntryConfChange, data)
}

func TestHeldConfChangeDoesNotDelayOtherProposals(t *testing.T) {
	for name, sender := range map[string]nodeOptions{"from raftdv": {}, "from stock etcd": {stock: true}} {
		t.Run(name, func(t *testing.T) {
			peertest.Virtual(t, func(t *testing.T) {
				nodes := startNodes(t, nodeOptions{config: Config{HoldsConfChanges: true}}, sender)
				leader, follower := nodes[0], nodes[1]
				time.Sleep(time.Second) // The members connect.

				held := make(chan context.Context, 1)
				leader.raft.update(func() {
					leader.raft.process = func(ctx context.Context, m *raftpb.Message) error {
						if !IsConfChange(m) {
							return nil
						}
						held <- ctx
						<-ctx.Done()
						return ctx.Err()
					}
				})

				follower.tr.Send([]*raftpb.Message{confChangeProposal(t)})
				change := <-held
				follower.tr.Send([]*raftpb.Message{proposalOf(raftpb.EntryNormal, []byte("write"))})
				time.Sleep(time.Second)
				if !leader.raft.received(func(*raftpb.Message) bool { return true }) {
					t.Error("the write waits for the configuration change")
				}

				time.Sleep(maxChangeWait)
				if change.Err() == nil {
					t.Errorf("the change may still reach raft after %v", maxChangeWait)
				}
			})
		})
	}
}

func TestHeldConfChangeIsAbandonedWhenItsSenderIsRemoved(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{config: Config{HoldsConfChanges: true}}, nodeOptions{})
		leader, follower := nodes[0], nodes[1]
		time.Sleep(time.Second) // The members connect.

		held := make(chan context.Context, 1)
		leader.raft.update(func() {
			leader.raft.process = func(ctx context.Context, _ *raftpb.Message) error {
				held <- ctx
				<-ctx.Done()
				return ctx.Err()
			}
		})
		follower.tr.Send([]*raftpb.Message{confChangeProposal(t)})
		change := <-held

		leader.tr.RemovePeer(follower.id)
		time.Sleep(time.Millisecond)
		if change.Err() == nil {
			t.Error("the change may still reach raft after its sender was removed")
		}
	})
}
