package hooks

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/raftdv/dv/internal/etcd/pace"
)

func TestRaftLimitsSuitABurstOfLargeEntries(t *testing.T) {
	const burst = 60 << 20

	cfg := &raft.Config{MaxSizePerMsg: 1 << 20}
	SetRaftLimits(cfg)

	// To raft, 0 means no limit on the first, and MaxSizePerMsg for the second.
	if cfg.MaxInflightBytes < burst || cfg.MaxCommittedSizePerReady < burst {
		t.Errorf("MaxInflightBytes = %d and MaxCommittedSizePerReady = %d, want limits of at least %d",
			cfg.MaxInflightBytes, cfg.MaxCommittedSizePerReady, burst)
	}
}

func TestConnectedNodeHoldsChangeBehindUnappliedOne(t *testing.T) {
	withRunningServer(t, func(t *testing.T, s *runningServer, m *Member) {
		changes := []*raftpb.Entry{{Type: raftpb.EntryConfChange.Enum(), Index: new(uint64(10))}}
		m.BeginReady(&raft.Ready{CommittedEntries: changes})

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := s.node.Step(ctx, &raftpb.Message{Type: raftpb.MsgProp.Enum(), Entries: changes})
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Step returned %v, want %v", err, context.DeadlineExceeded)
		}
		if err := s.node.ProposeConfChange(ctx, &raftpb.ConfChange{}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("ProposeConfChange returned %v, want %v", err, context.DeadlineExceeded)
		}
	})
}

// A loneFollower is the raft node of a former leader that seems to be the only voter.
type loneFollower struct {
	raft.Node
	ticks int
}

func (n *loneFollower) Tick() { n.ticks++ }

func (n *loneFollower) Status() (s raft.Status) {
	s.Applied = 10
	s.Config.Voters[0] = map[uint64]struct{}{1: {}}
	return s
}

func TestConnectedNodeDoesNotTickWhileItsVotersAreOutdated(t *testing.T) {
	withRunningServer(t, func(t *testing.T, s *runningServer, m *Member) {
		follower := &loneFollower{Node: &s.inner}
		n := m.Connect(follower)
		n.Tick()

		change := func(index uint64) *raftpb.Entry {
			return &raftpb.Entry{Type: raftpb.EntryConfChange.Enum(), Index: &index}
		}
		changes := []*raftpb.Entry{change(10), change(11)}
		m.BeginReady(&raft.Ready{Entries: changes, CommittedEntries: changes[:1]})
		n.Tick()

		if follower.ticks != 1 {
			t.Errorf("raft has got %d ticks, want only the one before the changes", follower.ticks)
		}
	})
}

func TestConnectedNodePostponesTransferToLaggingSuccessor(t *testing.T) {
	withRunningServer(t, func(t *testing.T, s *runningServer, _ *Member) {
		s.inner.followers = map[uint64]tracker.Progress{2: {Match: 1, Next: 10}}

		began := time.Now()
		s.node.TransferLeadership(t.Context(), 1, 2)
		if waited, want := time.Since(began), s.cfg.ReqTimeout()/2; waited != want {
			t.Errorf("the transfer has waited for %v, want %v", waited, want)
		}
	})
}

func TestConnectedNodeTellsTheTrackerOfLeaders(t *testing.T) {
	withRunningServer(t, func(t *testing.T, s *runningServer, m *Member) {
		heartbeat := &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(2)), Term: new(uint64(99))}
		if err := s.node.Step(t.Context(), heartbeat); err != nil || m.tracker.Leader() != 2 {
			t.Errorf("Step returned %v, and the leader is %v, want 2", err, m.tracker.Leader())
		}
	})
}

func TestConnectedNodeAcceptsLargeProposalsOneReadyAtATime(t *testing.T) {
	withRunningServer(t, func(t *testing.T, s *runningServer, _ *Member) {
		s.inner.followers = map[uint64]tracker.Progress{1: {}, 2: {}}
		large := make([]byte, pace.MaxReadyBytes)
		forwarded := &raftpb.Message{Type: raftpb.MsgProp.Enum(), From: new(uint64(2)), Entries: []*raftpb.Entry{{Data: large}}}

		go s.node.Step(t.Context(), forwarded)
		go s.node.Propose(t.Context(), large)
		for want := 1; want <= 2; want++ {
			synctest.Wait()
			if got := len(s.inner.proposals); got != want {
				t.Errorf("raft has received %d proposals in %d Readys", got, want)
			}
			s.node.Advance()
		}
	})
}
