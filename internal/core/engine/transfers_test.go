package engine

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/placement"
)

// expectTransfers lets d pass, and checks the successors for which raft has been asked since the last call.
func (p *testEngine) expectTransfers(d time.Duration, want ...uint64) {
	p.t.Helper()
	p.at += d
	p.Advance(p.now())

	var got []uint64
	for _, m := range p.Take().Raft {
		if m.GetType() == raftpb.MsgTransferLeader && m.GetTerm() == 5 {
			got = append(got, m.GetFrom())
		}
	}
	if !slices.Equal(got, want) {
		p.t.Errorf("raft was asked for transfers to %v, want %v", got, want)
	}
}

func TestOwnTransferIsAbortedWhenItIsOverdue(t *testing.T) {
	leader, status := damagedLeader(t)
	transfer, _ := leader.Health.BeginTransfer(leader.now(), status)
	leader.expectTransfers(transfer.Patience-1, 3)
	leader.expectTransfers(1, 1)
	leader.expectTransfers(time.Minute)
}

func TestUnhurriedTransferIsAbortedOnlyBeforeTheOrderToCampaign(t *testing.T) {
	leader, _ := damagedLeader(t)
	leader.Transfers.start(ownTransfer{successor: 3, term: 5, abortAt: leader.at + time.Second, unhurried: true})
	leader.expectTransfers(time.Second, 3, 1)

	leader.Transfers.start(ownTransfer{successor: 3, term: 5, abortAt: leader.at + time.Second, unhurried: true})
	leader.send(message(raftpb.MsgTimeoutNow, 1, 3, 0))
	leader.expectTransfers(time.Second, 3)
}

func TestOwnTransferGivesWayToARequestedOne(t *testing.T) {
	t.Run("the request waits", func(t *testing.T) {
		leader, status := damagedLeader(t)
		leader.Transfers.BeginRequest(leader.now(), 2, true)
		leader.Health.BeginTransfer(leader.now(), status)
		leader.expectTransfers(time.Minute)
		if !leader.Transfers.isBusy(5) {
			t.Error("a request that still waits no longer counts")
		}

		leader.Transfers.EndRequest(leader.now())
		leader.expectTransfers(time.Second - 1)
		if !leader.Transfers.isBusy(5) {
			t.Error("a request on which raft may still work no longer counts")
		}
		leader.expectTransfers(1)
		if leader.Transfers.isBusy(5) {
			t.Error("a request that raft has abandoned still counts")
		}
	})

	t.Run("a follower has forwarded it", func(t *testing.T) {
		leader, status := damagedLeader(t)
		leader.Receive(leader.now(), 2, message(raftpb.MsgTransferLeader, 2, 1, 0))
		leader.Health.BeginTransfer(leader.now(), status)
		leader.expectTransfers(0)
	})

	t.Run("the request follows", func(t *testing.T) {
		leader, status := damagedLeader(t)
		leader.Health.BeginTransfer(leader.now(), status)
		leader.Transfers.BeginRequest(leader.now(), 2, false)
		leader.expectTransfers(0, 3, 1)
		leader.expectTransfers(time.Minute)
	})

	t.Run("the request follows the order to campaign", func(t *testing.T) {
		leader, status := damagedLeader(t)
		leader.Health.BeginTransfer(leader.now(), status)
		leader.send(message(raftpb.MsgTimeoutNow, 1, 3, 0))
		leader.Transfers.BeginRequest(leader.now(), 2, false)
		leader.expectTransfers(time.Minute, 3)
	})

	t.Run("raft will ignore the request", func(t *testing.T) {
		leader, status := damagedLeader(t)
		leader.Receive(leader.now(), 2, message(raftpb.MsgTransferLeader, 9, 1, 0))
		leader.Health.BeginTransfer(leader.now(), status)
		leader.expectTransfers(0, 3)
	})
}

func TestOnlyTheOperatorsSuccessorIsChosen(t *testing.T) {
	for name, tc := range map[string]struct {
		requested  fabric.MemberID
		byOperator bool
		leader     uint64 // the successor's
		want       uint64
	}{
		"operator":          {requested: 2, byOperator: true, leader: 1, want: 6},
		"shutdown":          {requested: 2, leader: 1},
		"another successor": {requested: 3, byOperator: true, leader: 1},
		"not by the leader": {requested: 2, byOperator: true, leader: 3},
	} {
		leader, _ := damagedLeader(t)
		leader.Transfers.BeginRequest(leader.now(), tc.requested, tc.byOperator)
		order := leader.send(message(raftpb.MsgTimeoutNow, 1, 2, 0)).M

		successor := newTestEngine(t, 2, arbitrated, 1, 3)
		successor.elect(1, 2, 3)
		successor.Receive(successor.now(), fabric.MemberID(tc.leader), message(raftpb.MsgHeartbeat, tc.leader, 2, 0))
		successor.Receive(successor.now(), 1, order)
		if got := successor.Transfers.chosenTerm; got != tc.want {
			t.Errorf("%s: the successor is chosen for term %d, want %d", name, got, tc.want)
		}
	}

	leader, _ := damagedLeader(t)
	leader.Transfers.BeginRequest(leader.now(), 1, true)
	if got := leader.Transfers.chosenTerm; got != 5 {
		t.Errorf("the leader itself is chosen for term %d, want 5", got)
	}
}

func TestChoiceEndsAfterItsPeriodUnlessRepeated(t *testing.T) {
	leader, _ := damagedLeader(t)
	choose := func() {
		leader.Transfers.BeginRequest(leader.now(), 1, true)
		leader.Transfers.EndRequest(leader.now())
	}
	expectAfter := func(d time.Duration, want bool) {
		t.Helper()
		leader.at += d
		leader.Transfers.begin(leader.now())
		if got := leader.Transfers.isChosen(5); got != want {
			t.Errorf("at %v, the choice is in force: %v, want %v", leader.Transfers.now, got, want)
		}
	}

	choose()
	expectAfter(placement.ChoicePeriod-time.Second, true)
	choose()
	expectAfter(placement.ChoicePeriod-time.Second, true)
	expectAfter(time.Second, false)
}
