package guard

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/raft/v3/raftpb"
)

// forwarded reports whether the member has forwarded a proposal since it was deposed.
func (l *testLeader) forwarded() bool {
	l.run(0)
	return slices.ContainsFunc(l.sent, func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgProp })
}

func TestProposalOfLeaderIsValidOnlyInItsTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLeader(t, 3, true)
		asLeader, err := AsLeader(t.Context(), l.node)
		l.check(err)
		commits := func() bool {
			before := l.node.Status().GetCommit()
			l.check(ProposeOnce(asLeader, l.node, []byte("revocation")))
			l.run(0)
			return l.node.Status().GetCommit() > before
		}
		if !commits() {
			t.Error("the proposal was not committed in the leader's own term")
		}

		l.depose(raftpb.EntryNormal)
		if commits() || l.forwarded() {
			t.Error("the deposed leader passed its proposal on")
		}
		if _, err := AsLeader(t.Context(), l.node); !errors.Is(err, lease.ErrNotPrimary) {
			t.Errorf("AsLeader() = %v at a follower, want ErrNotPrimary", err)
		}

		l.run(3 * time.Second)
		if !l.leads() {
			t.Fatal("the member was not elected again")
		}
		if commits() {
			t.Error("the proposal was committed in a later term of the same member")
		}
	})
}

func TestDeposedLeaderForwardsOnlyCheckpointsThatShortenNoLease(t *testing.T) {
	for remaining, want := range map[int64]bool{0: true, 3: false} {
		synctest.Test(t, func(t *testing.T) {
			l := newTestLeader(t, 3, true)
			l.depose(raftpb.EntryNormal)

			checkpoints := []*pb.LeaseCheckpoint{{ID: 7, Remaining_TTL: remaining}}
			data, err := proto.Marshal(&pb.InternalRaftRequest{LeaseCheckpoint: &pb.LeaseCheckpointRequest{Checkpoints: checkpoints}})
			l.check(err)
			err = ProposeOnce(t.Context(), l.node, data)
			if got := l.forwarded(); got != want || (err == nil) != want {
				t.Errorf("a checkpoint with %d s left was forwarded: %v (error %v), want %v", remaining, got, err, want)
			}
		})
	}
}
