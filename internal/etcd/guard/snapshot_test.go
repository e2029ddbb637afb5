package guard

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/leadertest"
)

const snapshotIndex = 100

func leaderWithUnappliedLearner(t *testing.T, guarded bool) *testLeader {
	l := newTestLeader(t, 3, guarded)
	l.Stalled = true
	l.propose(raftpb.ConfChangeAddLearnerNode, 4)
	l.Run(time.Second)
	return l
}

// receiveSnapshot steps the snapshot of a later leader, in which there is no learner.
func (l *testLeader) receiveSnapshot() error {
	term := l.Node.Status().GetTerm() + 1
	voters := &raftpb.ConfState{Voters: []uint64{1, 2, 3}}
	return l.Node.Step(l.T.Context(), &raftpb.Message{
		Type:     raftpb.MsgSnap.Enum(),
		From:     new(uint64(2)),
		To:       new(uint64(1)),
		Term:     &term,
		Snapshot: &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(snapshotIndex)), Term: &term, ConfState: voters}},
	})
}

func TestSnapshotIsRefusedAfterAnElectionTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := leaderWithUnappliedLearner(t, true)

		began := time.Now()
		err := l.receiveSnapshot()
		if took := time.Since(began); !errors.Is(err, errChangeUnapplied) || took != leadertest.ElectionTimeout {
			t.Errorf("the snapshot returned %v after %v, want a refusal after an election timeout", err, took)
		}
	})
}

func TestOlderMemberChangeDoesNotAlterMembersOfSnapshot(t *testing.T) {
	// Raft's plain node is the negative control.
	for guarded, wantMembers := range map[bool]int{true: 3, false: 4} {
		synctest.Test(t, func(t *testing.T) {
			l := leaderWithUnappliedLearner(t, guarded)
			stepped := make(chan error, 1)
			go func() { stepped <- l.receiveSnapshot() }()
			synctest.Wait()

			l.Stalled = false
			l.Apply()
			l.Check(<-stepped)

			status := l.Node.Status()
			members := len(status.Config.Voters.IDs()) + len(status.Config.Learners)
			if status.GetCommit() != snapshotIndex || members != wantMembers {
				t.Errorf("guarded = %v: raft is at index %d with %v, want the snapshot's index and %d members",
					guarded, status.GetCommit(), status.Config, wantMembers)
			}
		})
	}
}
