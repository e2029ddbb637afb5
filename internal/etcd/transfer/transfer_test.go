package transfer

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/leadertest"
	"github.com/raftdv/dv/internal/etcd/pace"
)

const (
	// The leader is member 1.
	successor = 2
	bystander = 3
)

// A testLeader is also its node's transport.
type testLeader struct {
	*leadertest.Leader
	requests   atomic.Int32 // for a transfer, as the transport counts them
	byOperator atomic.Bool  // the operator has made the latest
}

func (l *testLeader) BeginTransferRequest(_ context.Context, _ uint64, byOperator bool) (end func()) {
	l.byOperator.Store(byOperator)
	l.requests.Add(1)
	return func() { l.requests.Add(-1) }
}

type postponingNode struct {
	raft.Node
	transfers *Postponer
}

func (n postponingNode) TransferLeadership(ctx context.Context, lead, successor uint64) {
	n.transfers.TransferLeadership(ctx, lead, successor)
}

// A pacedNode paces forwarded proposals as the server's node does.
type pacedNode struct {
	raft.Node
	pacer *pace.Pacer
}

func (n pacedNode) Step(ctx context.Context, m *raftpb.Message) error {
	if m.GetType() == raftpb.MsgProp {
		return n.pacer.Step(ctx, m, n.Node.Step)
	}
	return n.Node.Step(ctx, m)
}

func (n pacedNode) Advance() {
	n.Node.Advance()
	n.pacer.Renew()
}

// newBusyLeader returns the leader of three voters, whose followers have yet to fetch the given number of
// entries. Unless wrapped is set, it uses the plain node of raft, as stock etcd does.
func newBusyLeader(t *testing.T, wrapped bool, entries int) *testLeader {
	l := &testLeader{Leader: leadertest.New(t, 3)}
	if wrapped {
		l.Node = postponingNode{Node: l.Node, transfers: New(l.Node, leadertest.Config(), l)}
	}
	l.Elect()

	l.Fetched = map[uint64]uint64{successor: l.LastIndex(), bystander: l.LastIndex()}
	for range entries {
		l.Check(l.Node.Propose(t.Context(), []byte("burst")))
	}
	l.Run(0)
	return l
}

// fetch lets d pass, while each of the members fetches one entry per tick.
func (l *testLeader) fetch(d time.Duration, members ...uint64) {
	for range d / leadertest.Tick {
		for _, id := range members {
			l.Fetched[id]++
		}
		l.Run(leadertest.Tick)
	}
}

// forward passes proposals of the bystander to the leader in the background, one at a time as a transport does.
// They are attempts unless term is 0.
func (l *testLeader) forward(term uint64, proposals ...[]byte) {
	go func() {
		for _, data := range proposals {
			_ = l.Node.Step(l.T.Context(), &raftpb.Message{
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
	return slices.ContainsFunc(l.Sent, func(m *raftpb.Message) bool {
		return m.GetType() == raftpb.MsgTimeoutNow && m.GetTo() == id
	})
}

// transfer asks for a transfer to the successor in the background.
func (l *testLeader) transfer(ctx context.Context) {
	go l.Node.TransferLeadership(ctx, 1, successor)
	l.Run(0)
}

func (l *testLeader) expectTransferee(want uint64) {
	l.T.Helper()
	if got := l.Node.Status().LeadTransferee; got != want {
		l.T.Errorf("leadership is being transferred to %d, want %d", got, want)
	}
}

func TestTransferOutlastsBurstThatTakesSeveralElectionTimeouts(t *testing.T) {
	// Raft's plain node is the negative control.
	for _, wrapped := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			l := newBusyLeader(t, wrapped, 3*leadertest.ElectionTicks+5)
			l.transfer(t.Context())

			l.fetch(4*leadertest.ElectionTimeout, successor, bystander)
			if told := l.toldToCampaign(successor); told != wrapped {
				t.Errorf("the successor was told to campaign: %v, want %v", told, wrapped)
			}
		})
	}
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
		l := newBusyLeader(t, true, leadertest.ElectionTicks)
		l.transfer(t.Context())

		for i := range leadertest.ElectionTicks + 5 {
			last := l.LastIndex()
			l.forward(0, []byte("write"))
			l.fetch(leadertest.Tick, successor, bystander)
			if l.LastIndex() != last+1 {
				t.Fatalf("write %d was not appended", i)
			}
		}

		l.fetch(leadertest.ElectionTimeout*3/2, successor, bystander)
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
		"by the deadline":             {deadline: 3 * leadertest.ElectionTimeout, want: 2 * leadertest.ElectionTimeout},
		"not at all":                  {deadline: leadertest.ElectionTimeout, want: 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newBusyLeader(t, true, 1)
				ctx, cancel := context.WithTimeout(t.Context(), test.deadline)
				defer cancel()
				l.transfer(ctx)

				if test.want > 0 {
					l.Run(test.want - leadertest.Tick)
					l.expectTransferee(raft.None)
					l.Run(leadertest.Tick)
				}
				l.expectTransferee(successor)
			})
		})
	}
}

func TestPostponedTransferBeginsOnlyIfStillWanted(t *testing.T) {
	for name, event := range map[string]func(l *testLeader, cancel func()){
		"canceled": func(_ *testLeader, cancel func()) { cancel() },
		"replaced": func(l *testLeader, _ func()) { l.Node.TransferLeadership(l.T.Context(), 1, 1) },
		"deposed": func(l *testLeader, _ func()) {
			l.Check(l.Node.Step(l.T.Context(), &raftpb.Message{
				Type: raftpb.MsgHeartbeat.Enum(),
				From: new(uint64(bystander)),
				Term: new(l.Node.Status().GetTerm() + 1),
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
				l.fetch(2*leadertest.Tick, successor)

				isForwarded := func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgTransferLeader }
				if l.toldToCampaign(successor) || slices.ContainsFunc(l.Sent, isForwarded) {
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
		l.Node = pacedNode{Node: l.Node, pacer: pace.New(l.Node.Status, func() time.Duration { return 0 })}
		l.transfer(t.Context())
		last := l.LastIndex()

		large := make([]byte, pace.MaxReadyBytes)
		l.forward(l.Node.Status().GetTerm(), slices.Repeat([][]byte{large}, 4*leadertest.ElectionTicks)...)
		l.Run(2 * leadertest.ElectionTimeout)

		l.expectTransferee(raft.None)
		if n := l.LastIndex() - last; n > 0 {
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

			l.fetch(5*leadertest.Tick, successor)
			if !l.toldToCampaign(successor) || l.requests.Load() != 0 {
				t.Errorf("%d requests still wait after the successor has caught up", l.requests.Load())
			}
		})
	}
}
