package guard

import (
	"context"
	"testing"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/dev/bubble"
)

// postponedTransfer returns a busy leader that was asked for a transfer after a write of a stock follower.
func postponedTransfer(ctx context.Context, t *testing.T) *testLeader {
	l := newBusyLeader(t, true, testElectionTicks)
	l.forward(0, []byte("write"))
	l.run(0)

	go l.node.TransferLeadership(ctx, 1, successor)
	l.run(0)
	return l
}

func TestWritesWithoutRetriesAreAppendedWhileSuccessorCatchesUp(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := postponedTransfer(t.Context(), t)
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

func TestOnlyRecentLargeAttemptsPostponeTransfer(t *testing.T) {
	tests := map[string]struct {
		size int
		age  time.Duration
		want uint64
	}{
		"small":         {size: 1, want: successor},
		"large":         {size: largeEntry, want: raft.None},
		"large but old": {size: largeEntry, age: 4 * testElectionTimeout, want: successor},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				l := newBusyLeader(t, true, 1)
				l.forward(l.node.Status().GetTerm(), make([]byte, test.size))
				l.run(test.age)

				go l.node.TransferLeadership(t.Context(), 1, successor)
				l.run(testTick)
				if got := l.node.Status().LeadTransferee; got != test.want {
					t.Errorf("leadership is being transferred to %d, want %d", got, test.want)
				}
			})
		})
	}
}

func TestPostponedTransferBeginsBeforeItsDeadlineIfStillWanted(t *testing.T) {
	tests := map[string]struct {
		event func(l *testLeader, cancel func())
		want  uint64
	}{
		"wanted":   {event: func(*testLeader, func()) {}, want: successor},
		"canceled": {event: func(_ *testLeader, cancel func()) { cancel() }, want: raft.None},
		"replaced": {
			event: func(l *testLeader, _ func()) { l.node.TransferLeadership(l.t.Context(), 1, 1) },
			want:  raft.None,
		},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				// The leader's election takes three of these seconds.
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				l := postponedTransfer(ctx, t)

				test.event(l, cancel)
				l.run(time.Second + testTick)
				if got := l.node.Status().LeadTransferee; got != test.want {
					t.Errorf("leadership is being transferred to %d, want %d", got, test.want)
				}
			})
		})
	}
}
