package guard

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/pace"
)

const (
	testElectionTimeout = testElectionTicks * testTick

	// The leader is member 1.
	successor = 2
	bystander = 3
)

// newBusyLeader returns the leader of three voters, whose followers have yet to fetch the given number of
// entries.
func newBusyLeader(t *testing.T, guarded bool, entries int) *testLeader {
	l := newTestLeader(t, 3, guarded)
	l.fetched = map[uint64]uint64{successor: l.lastIndex(), bystander: l.lastIndex()}
	for range entries {
		l.check(l.node.Propose(t.Context(), []byte("burst")))
	}
	l.run(0)
	return l
}

func (l *testLeader) lastIndex() uint64 {
	last, err := l.storage.LastIndex()
	l.check(err)
	return last
}

// fetch lets d pass, while each of the members fetches one entry per tick.
func (l *testLeader) fetch(d time.Duration, members ...uint64) {
	for range d / testTick {
		for _, id := range members {
			l.fetched[id]++
		}
		l.run(testTick)
	}
}

// forward passes proposals of the bystander to the leader in the background, one at a time as a transport does.
// They are attempts unless term is 0.
func (l *testLeader) forward(term uint64, proposals ...[]byte) {
	go func() {
		for _, data := range proposals {
			_ = l.node.Step(l.t.Context(), &raftpb.Message{
				Type:    raftpb.MsgProp.Enum(),
				From:    new(uint64(bystander)),
				To:      new(uint64(1)),
				Term:    &term,
				Entries: []*raftpb.Entry{{Data: data}},
			})
		}
	}()
}

func (l *testLeader) toldToCampaign(id uint64) bool {
	return slices.ContainsFunc(l.sent, func(m *raftpb.Message) bool {
		return m.GetType() == raftpb.MsgTimeoutNow && m.GetTo() == id
	})
}

// transfer asks for a transfer to the successor in the background.
func (l *testLeader) transfer(ctx context.Context) {
	go l.node.TransferLeadership(ctx, 1, successor)
	l.run(0)
}

func (l *testLeader) expectTransferee(want uint64) {
	l.t.Helper()
	if got := l.node.Status().LeadTransferee; got != want {
		l.t.Errorf("leadership is being transferred to %d, want %d", got, want)
	}
}

func TestTransferOutlastsBurstThatTakesSeveralElectionTimeouts(t *testing.T) {
	withAndWithoutGuard(t, func(t *testing.T, guarded bool) {
		l := newBusyLeader(t, guarded, 3*testElectionTicks+5)
		l.transfer(t.Context())

		l.fetch(4*testElectionTimeout, successor, bystander)
		if told := l.toldToCampaign(successor); told != guarded {
			t.Errorf("the successor was told to campaign: %v, want %v", told, guarded)
		}
	})
}

func TestTransferToSuccessorThatHasCaughtUpBeginsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newBusyLeader(t, true, 0)
		l.transfer(t.Context())
		l.expectTransferee(successor)
	})
}

func TestWritesAreAppendedWhileSuccessorCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newBusyLeader(t, true, testElectionTicks)
		l.transfer(t.Context())

		for i := range testElectionTicks + 5 {
			last := l.lastIndex()
			l.forward(0, []byte("write"))
			l.fetch(testTick, successor, bystander)
			if l.lastIndex() != last+1 {
				t.Fatalf("write %d was not appended", i)
			}
		}

		l.fetch(testElectionTimeout*3/2, successor, bystander)
		if !l.toldToCampaign(successor) {
			t.Error("the successor was not told to campaign")
		}
	})
}

func TestWaitForStalledSuccessorIsBounded(t *testing.T) {
	for name, test := range map[string]struct {
		deadline time.Duration
		want     time.Duration
	}{
		"by half the request timeout": {deadline: time.Hour, want: 3500 * time.Millisecond},
		"by the deadline":             {deadline: 3 * testElectionTimeout, want: 2 * testElectionTimeout},
		"not at all":                  {deadline: testElectionTimeout, want: 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newBusyLeader(t, true, 1)
				ctx, cancel := context.WithTimeout(t.Context(), test.deadline)
				defer cancel()
				l.transfer(ctx)

				if test.want > 0 {
					l.run(test.want - testTick)
					l.expectTransferee(raft.None)
					l.run(testTick)
				}
				l.expectTransferee(successor)
			})
		})
	}
}

func TestPostponedTransferBeginsOnlyIfStillWanted(t *testing.T) {
	for name, event := range map[string]func(l *testLeader, cancel func()){
		"canceled": func(_ *testLeader, cancel func()) { cancel() },
		"replaced": func(l *testLeader, _ func()) { l.node.TransferLeadership(l.t.Context(), 1, 1) },
		"deposed": func(l *testLeader, _ func()) {
			l.check(l.node.Step(l.t.Context(), &raftpb.Message{
				Type: raftpb.MsgHeartbeat.Enum(),
				From: new(uint64(bystander)),
				Term: new(l.node.Status().GetTerm() + 1),
			}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newBusyLeader(t, true, 1)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				l.transfer(ctx)

				event(l, cancel)
				l.fetch(2*testTick, successor)

				isForwarded := func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgTransferLeader }
				if l.toldToCampaign(successor) || slices.ContainsFunc(l.sent, isForwarded) {
					t.Error("the transfer has begun")
				}
			})
		})
	}
}

// If pacing kept them until the transfer had failed, the writes could replace what their clients have written since.
func TestWritesForwardedDuringFailedTransferAreNeverAppended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newBusyLeader(t, true, 0)
		l.node = pace.Wrap(l.node, func() time.Duration { return 0 })
		l.transfer(t.Context())
		last := l.lastIndex()

		large := make([]byte, pace.MaxReadyBytes)
		l.forward(l.node.Status().GetTerm(), slices.Repeat([][]byte{large}, 4*testElectionTicks)...)
		l.run(2 * testElectionTimeout)

		l.expectTransferee(raft.None)
		if n := l.lastIndex() - last; n > 0 {
			t.Errorf("%d writes were appended", n)
		}
	})
}

func TestTransportKnowsOfARequestForAsLongAsItWaits(t *testing.T) {
	for _, byOperator := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			ctx := t.Context()
			if !byOperator {
				ctx = ForShutdown(ctx)
			}

			l := newBusyLeader(t, true, 3)
			l.transfer(ctx)
			if l.requests.Load() != 1 || l.byOperator.Load() != byOperator {
				t.Errorf("%d requests wait, by the operator: %t; want 1, %t", l.requests.Load(), l.byOperator.Load(), byOperator)
			}

			l.fetch(5*testTick, successor)
			if !l.toldToCampaign(successor) || l.requests.Load() != 0 {
				t.Errorf("%d requests still wait after the successor has caught up", l.requests.Load())
			}
		})
	}
}
