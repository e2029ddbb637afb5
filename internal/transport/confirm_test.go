package transport

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/etcd/peertest"
)

// startConfirmed starts three members, and returns them when a majority has just confirmed the leader.
func startConfirmed(t *testing.T) (leader *raftNode, followers []*raftNode) {
	t.Helper()
	rafts := startRaftsWith(t, 3, ElectionsOn, func(_ int, o *nodeOptions) { o.config.ConfirmLeader = true })
	leader = leaderOf(t, rafts)
	time.Sleep(time.Second) // All members store the leader's first entry.

	if err := confirmWithin(time.Second, leader, true); err != nil {
		t.Fatalf("ConfirmLeader() = %v in a healthy cluster", err)
	}
	time.Sleep(time.Millisecond)
	return leader, others(rafts, leader)
}

func confirmWithin(timeout time.Duration, r *raftNode, fresh bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return r.dv.ConfirmLeader(ctx, fresh)
}

func TestFreshConfirmationIgnoresEarlierAssurances(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		leader, _ := startConfirmed(t)
		leader.dv.Pause()

		if err := confirmWithin(time.Millisecond, leader, false); err != nil {
			t.Errorf("ConfirmLeader(false) = %v while the assurances last, want nil", err)
		}
		if err := confirmWithin(time.Millisecond, leader, true); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("ConfirmLeader(true) = %v at a leader that is cut off, want a timeout", err)
		}
	})
}

// A later leader's revocation of a lease must not be stored while the old leader can still renew that lease.
func TestFenceReturnsOnlyWhenTheOldLeaderIsNoLongerConfirmed(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		leader, followers := startConfirmed(t)
		nextTerm := leader.status().GetTerm() + 1
		leader.dv.Pause()

		for _, r := range followers {
			r.dv.Fence(nextTerm)
		}
		if err := confirmWithin(time.Millisecond, leader, false); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("ConfirmLeader() = %v after a majority has passed the fence, want a timeout", err)
		}
	})
}

func TestLeaderIsConfirmedOnlyWhileTheAssurancesLast(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		leader, followers := startConfirmed(t)
		if !leader.dv.IsLeaderConfirmed() || followers[0].dv.IsLeaderConfirmed() {
			t.Error("IsLeaderConfirmed() is false at the leader, or true at a follower")
		}

		leader.dv.Pause()
		followers[0].dv.Fence(leader.status().GetTerm() + 1)
		followers[1].dv.Fence(leader.status().GetTerm() + 1)
		if leader.dv.IsLeaderConfirmed() {
			t.Error("IsLeaderConfirmed() = true after a majority has passed the fence")
		}
	})
}
