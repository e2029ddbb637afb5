package guard

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/bubble"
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

// write proposes an entry in the background, and returns a channel for the result.
func (l *testLeader) write(ctx context.Context) <-chan error {
	result := make(chan error, 1)
	go func() { result <- l.node.Propose(ctx, []byte("write")) }()
	return result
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

// pause returns how long a write waits while the members fetch entries. The write must then be appended.
func (l *testLeader) pause(members ...uint64) time.Duration {
	l.t.Helper()
	began := time.Now()
	last := l.lastIndex()
	result := l.write(l.t.Context())
	for len(result) == 0 && time.Since(began) < time.Minute {
		l.fetch(testTick, members...)
	}

	if l.lastIndex() != last+1 {
		l.t.Fatalf("the write was not appended within %v", time.Since(began))
	}
	return time.Since(began)
}

// unlock returns the request with which a Mutex releases its lock.
func (l *testLeader) unlock() []byte {
	data, err := proto.Marshal(&pb.InternalRaftRequest{DeleteRange: &pb.DeleteRangeRequest{Key: []byte("k")}})
	l.check(err)
	return data
}

func (l *testLeader) toldToCampaign(id uint64) bool {
	return slices.ContainsFunc(l.sent, func(m *raftpb.Message) bool {
		return m.GetType() == raftpb.MsgTimeoutNow && m.GetTo() == id
	})
}

func TestTransferOutlastsBurstThatTakesSeveralElectionTimeouts(t *testing.T) {
	withAndWithoutGuard(t, func(t *testing.T, guarded bool) {
		l := newBusyLeader(t, guarded, 3*testElectionTicks+5)
		l.fetch(2*testTick, bystander)

		l.node.TransferLeadership(t.Context(), 1, successor)
		l.forward(l.node.Status().GetTerm(), []byte("attempt"))
		l.fetch(4*testElectionTimeout, successor, bystander)
		if told := l.toldToCampaign(successor); told != guarded {
			t.Errorf("the successor was told to campaign: %v, want %v", told, guarded)
		}
	})
}

func TestTransferPausesWritesForLimitedTime(t *testing.T) {
	const burst = 1000
	tests := map[string]struct {
		entries  int
		fetching []uint64
		// caughtUp is a member that fetches all entries at once, or 0.
		caughtUp uint64
		want     time.Duration
	}{
		"successor that does not campaign": {caughtUp: successor, want: testElectionTimeout},
		"stalled successor in a burst":     {entries: burst, fetching: []uint64{bystander}, want: testElectionTimeout},
		"slow successor behind the quorum": {
			entries:  burst,
			fetching: []uint64{successor},
			caughtUp: bystander,
			want:     testElectionTimeout,
		},
		"burst that lasts too long": {entries: burst, fetching: []uint64{successor}, want: 4 * testElectionTimeout},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				l := newBusyLeader(t, true, test.entries)
				delete(l.fetched, test.caughtUp)
				l.run(testTick)

				l.node.TransferLeadership(t.Context(), 1, successor)
				if got := l.pause(test.fetching...); got < test.want || got > test.want+testTick {
					t.Errorf("the write waited for %v, want %v", got, test.want)
				}
			})
		})
	}
}

func TestRepeatedTransferEndsEarly(t *testing.T) {
	tests := map[string]struct {
		event    func(l *testLeader, cancel func())
		fetching []uint64
		want     time.Duration
	}{
		"when the successor stalls": {
			event:    func(*testLeader, func()) {},
			fetching: []uint64{bystander},
			want:     testElectionTimeout,
		},
		"when the quorum has committed everything": {
			event:    func(l *testLeader, _ func()) { delete(l.fetched, bystander) },
			fetching: []uint64{successor},
			want:     testElectionTimeout / 2,
		},
		"when the request is canceled": {
			event:    func(_ *testLeader, cancel func()) { cancel() },
			fetching: []uint64{successor, bystander},
			want:     testElectionTimeout / 2, // The present repetition runs out.
		},
		"when a lock is released": {
			event: func(l *testLeader, _ func()) {
				if err := l.node.Propose(l.t.Context(), l.unlock()); !errors.Is(err, raft.ErrProposalDropped) {
					l.t.Errorf("the release returned %v, want %v at once", err, raft.ErrProposalDropped)
				}
			},
			fetching: []uint64{successor, bystander},
			want:     testElectionTimeout / 2,
		},
		"when the release of a lock is forwarded": {
			event:    func(l *testLeader, _ func()) { l.forward(l.node.Status().GetTerm(), l.unlock()) },
			fetching: []uint64{successor, bystander},
			want:     testElectionTimeout / 2,
		},
		"when a write is dropped that is not retried": {
			event:    func(l *testLeader, _ func()) { l.forward(0, []byte("write")) },
			fetching: []uint64{successor, bystander},
			want:     testElectionTimeout / 2,
		},
		"after a transfer to the leader itself": {
			event:    func(l *testLeader, _ func()) { l.node.TransferLeadership(l.t.Context(), 1, 1) },
			fetching: []uint64{successor, bystander},
		},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				l := newBusyLeader(t, true, 100)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				l.node.TransferLeadership(ctx, 1, successor)
				l.fetch(testElectionTimeout*3/2, successor, bystander)

				test.event(l, cancel)
				if got := l.pause(test.fetching...); got < test.want || got > test.want+2*testTick {
					t.Errorf("the write waited for %v, want %v", got, test.want)
				}
			})
		})
	}
}

func TestSuccessorThatCatchesUpLateHasTimeToCampaign(t *testing.T) {
	for name, entries := range map[string]int{"after the quorum": 15, "in the last repetition": 39} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				l := newBusyLeader(t, true, entries)
				l.fetch(3*testTick, bystander)
				l.node.TransferLeadership(t.Context(), 1, successor)
				for !l.toldToCampaign(successor) && l.fetched[successor] <= l.lastIndex() {
					l.fetch(testTick, successor, bystander)
				}

				if got, want := l.pause(), testElectionTimeout/2-testTick; got < want {
					t.Errorf("a write was appended %v after the order to campaign, want at least %v", got, want)
				}
			})
		})
	}
}

func TestLaterTransferReplacesRepeatedOne(t *testing.T) {
	requests := map[string]func(l *testLeader){
		"requested": func(l *testLeader) { l.node.TransferLeadership(l.t.Context(), 1, bystander) },
		"forwarded": func(l *testLeader) {
			m := &raftpb.Message{Type: raftpb.MsgTransferLeader.Enum(), From: new(uint64(bystander))}
			l.check(l.node.Step(l.t.Context(), m))
		},
	}
	for name, request := range requests {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				l := newBusyLeader(t, true, 100)
				l.node.TransferLeadership(t.Context(), 1, successor)
				l.fetch(testElectionTimeout*3/2, successor, bystander)

				request(l)
				for range 2 * testElectionTicks {
					l.fetch(testTick, successor, bystander)
					if l.node.Status().LeadTransferee == successor {
						t.Fatal("the first transfer was resumed")
					}
				}
			})
		})
	}
}

func TestLeaderMakesNoDecisionsBetweenRepetitionsOfTransfer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := newBusyLeader(t, true, 100)
		l.node.TransferLeadership(t.Context(), 1, successor)
		time.Sleep(transferPollInterval / 2) // No check of the transfer coincides with a tick.
		for l.guard.Node.Status().LeadTransferee != raft.None {
			l.fetch(testTick, successor)
		}

		if _, err := AsLeader(t.Context(), l.node); !errors.Is(err, lease.ErrNotPrimary) {
			t.Errorf("AsLeader returned %v, want %v", err, lease.ErrNotPrimary)
		}
	})
}

// A proposal without a term, which a stock follower sends, must reach the successor. An attempt must not,
// because its proposer retries it.
func TestProposalsHeldDuringBriefTransferAreForwardedUnlessBoundToTerm(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := newTestLeader(t, 3, true)
		terms := map[string]uint64{"ordinary": 0, "attempt": l.node.Status().GetTerm()}
		l.node.TransferLeadership(t.Context(), 1, successor)
		for data, term := range terms {
			l.forward(term, []byte(data))
		}
		time.Sleep(transferPollInterval * 3 / 2) // No check of the transfer coincides with its end.

		l.depose(raftpb.EntryNormal)
		l.run(testTick)
		var forwarded []string
		for _, m := range l.sent {
			if m.GetType() == raftpb.MsgProp {
				forwarded = append(forwarded, string(m.Entries[0].GetData()))
			}
		}
		if want := []string{"ordinary"}; !slices.Equal(forwarded, want) {
			t.Errorf("the proposals %q were forwarded, want %q", forwarded, want)
		}
	})
}

func TestHeldProposalThatIsCanceledNeverReachesRaft(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := newTestLeader(t, 3, true)
		last := l.lastIndex()
		l.node.TransferLeadership(t.Context(), 1, successor)

		ctx, cancel := context.WithTimeout(t.Context(), testTick)
		defer cancel()
		result := l.write(ctx)
		l.run(2 * testTick)
		if len(result) == 0 {
			t.Error("the proposal is still held after its deadline")
		}

		l.run(2 * testElectionTimeout)
		if err := <-result; !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Propose returned %v, want %v", err, context.DeadlineExceeded)
		}
		if l.node.Status().LeadTransferee != raft.None || l.lastIndex() != last {
			t.Error("the transfer has not ended, or the proposal was appended")
		}
	})
}

// The clients of these writes may have given up, and have written later values through another member.
func TestWritesForwardedDuringFailedTransferAreNeverAppended(t *testing.T) {
	tests := map[string]struct {
		size     int
		attempts bool
	}{
		"small attempts":           {size: 1, attempts: true},
		"large attempts":           {size: largeEntry, attempts: true},
		"small ordinary proposals": {size: 1},
		"large ordinary proposals": {size: largeEntry},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				l := newTestLeader(t, 3, true, successor)
				l.node = Pace(l.node, func() time.Duration { return 0 })
				last := l.lastIndex()
				data := make([]byte, test.size)
				var term uint64
				if test.attempts {
					term = l.node.Status().GetTerm()
				}

				// The leader's own write is held, which must not keep the others waiting.
				l.node.TransferLeadership(t.Context(), 1, successor)
				go func() { _ = l.node.Propose(t.Context(), data) }()
				l.run(0)
				l.forward(term, slices.Repeat([][]byte{data}, 2*testElectionTicks*entriesPerReady)...)

				l.run(2 * testElectionTimeout)
				if got := l.lastIndex() - last; got != 1 {
					t.Errorf("%d writes were appended, want only the leader's own", got)
				}
			})
		})
	}
}

func TestOwnAttemptIsAppendedAfterFailedTransfer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := newTestLeader(t, 3, true, successor)
		last := l.lastIndex()
		attempt := &raftpb.Message{
			Type:    raftpb.MsgProp.Enum(),
			From:    new(uint64(1)),
			To:      new(uint64(1)),
			Term:    l.node.Status().Term,
			Entries: []*raftpb.Entry{{Data: []byte("write")}},
		}

		l.node.TransferLeadership(t.Context(), 1, successor)
		go func() { _ = l.node.Step(t.Context(), attempt) }()
		l.run(2 * testElectionTimeout)
		if l.lastIndex() != last+1 {
			t.Error("the attempt was not appended")
		}
	})
}
