package leaderterm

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

	"github.com/raftdv/dv/internal/etcd/leadertest"
)

// forwarded reports whether the member has forwarded a proposal since it was deposed.
func forwarded(l *leadertest.Leader) bool {
	l.Run(0)
	return slices.ContainsFunc(l.Sent, func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgProp })
}

func TestProposalOfLeaderIsValidOnlyInItsTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := leadertest.New(t, 3)
		l.Elect()
		asLeader, err := AsLeader(t.Context(), l.Node)
		l.Check(err)
		commits := func() bool {
			before := l.Node.Status().GetCommit()
			l.Check(ProposeOnce(asLeader, l.Node, []byte("revocation")))
			l.Run(0)
			return l.Node.Status().GetCommit() > before
		}
		if !commits() {
			t.Error("the proposal was not committed in the leader's own term")
		}

		l.Depose(raftpb.EntryNormal)
		if commits() || forwarded(l) {
			t.Error("the deposed leader passed its proposal on")
		}
		if _, err := AsLeader(t.Context(), l.Node); !errors.Is(err, lease.ErrNotPrimary) {
			t.Errorf("AsLeader() = %v at a follower, want ErrNotPrimary", err)
		}

		l.Run(3 * time.Second)
		if !l.Leads() {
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
			l := leadertest.New(t, 3)
			l.Elect()
			l.Depose(raftpb.EntryNormal)

			checkpoints := []*pb.LeaseCheckpoint{{ID: 7, Remaining_TTL: remaining}}
			data, err := proto.Marshal(&pb.InternalRaftRequest{LeaseCheckpoint: &pb.LeaseCheckpointRequest{Checkpoints: checkpoints}})
			l.Check(err)
			err = ProposeOnce(t.Context(), l.Node, data)
			if got := forwarded(l); got != want || (err == nil) != want {
				t.Errorf("a checkpoint with %d s left was forwarded: %v (error %v), want %v", remaining, got, err, want)
			}
		})
	}
}
