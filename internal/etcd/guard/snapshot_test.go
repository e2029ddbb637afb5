package guard

import (
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/bubble"
)

func TestOlderMemberChangeDoesNotAlterMembersOfSnapshot(t *testing.T) {
	// Raft's plain node is the negative control.
	for guarded, wantMembers := range map[bool]int{true: 3, false: 4} {
		bubble.Test(t, func(t *testing.T) {
			l := newTestLeader(t, 3, guarded)
			l.stalled = true
			l.propose(raftpb.ConfChangeAddLearnerNode, 4)
			l.run(time.Second)

			// A later leader has removed member 4 again.
			term := l.node.Status().GetTerm() + 1
			metadata := &raftpb.SnapshotMetadata{
				Index:     new(uint64(100)),
				Term:      &term,
				ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}},
			}
			stepped := make(chan error, 1)
			go func() {
				stepped <- l.node.Step(t.Context(), &raftpb.Message{
					Type:     raftpb.MsgSnap.Enum(),
					From:     new(uint64(2)),
					To:       new(uint64(1)),
					Term:     &term,
					Snapshot: &raftpb.Snapshot{Metadata: metadata},
				})
			}()
			synctest.Wait()

			l.stalled = false
			l.apply()
			l.check(<-stepped)

			status := l.node.Status()
			members := len(status.Config.Voters.IDs()) + len(status.Config.Learners)
			if status.GetCommit() != metadata.GetIndex() || members != wantMembers {
				t.Errorf("guarded = %v: raft is at index %d with %v, want the snapshot's index and %d members",
					guarded, status.GetCommit(), status.Config, wantMembers)
			}
		})
	}
}
