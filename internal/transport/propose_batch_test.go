package transport

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/peertest"
)

// A busyLeader has enough open attempts to submit proposals in batches.
type busyLeader struct {
	*Transport
	t *testing.T
	// steps lists the first letters of the entries of each proposal that raft has received.
	steps []string
}

func newBusyLeader(t *testing.T) *busyLeader {
	l := &busyLeader{t: t}
	l.Transport, _ = leaderWithQueue(t)

	var appended []*raftpb.Entry
	l.raft = funcRaft{process: func(m *raftpb.Message) { appended = append(appended, m.Entries...) }}
	for i := range minAttemptsToBatch {
		l.propose(t.Context(), fmt.Sprint(i))
	}
	if len(appended) != minAttemptsToBatch {
		t.Fatalf("an idle member has submitted %d proposals at once, want all %d", len(appended), minAttemptsToBatch)
	}
	l.Stored(&raft.Ready{Entries: appended})

	l.raft = funcRaft{process: l.record}
	return l
}

func (l *busyLeader) record(m *raftpb.Message) {
	var letters []byte
	for _, e := range m.Entries {
		letters = append(letters, e.Data[0])
	}
	l.steps = append(l.steps, string(letters))
}

func (l *busyLeader) submit(ctx context.Context, p Proposal) {
	l.t.Helper()
	if err := l.Propose(ctx, p); err != nil {
		l.t.Fatal(err)
	}
}

func (l *busyLeader) propose(ctx context.Context, data string) {
	l.t.Helper()
	l.submit(ctx, Proposal{Entry: &raftpb.Entry{Data: []byte(data)}})
}

// expectSteps starts the goroutine that submits the batches, and checks what raft then has received.
func (l *busyLeader) expectSteps(want ...string) {
	l.t.Helper()
	l.wg.Go(l.proposer.runBatches)
	synctest.Wait()

	if !slices.Equal(l.steps, want) {
		l.t.Errorf("raft received %q, want %q", l.steps, want)
	}
}

func TestBusyMemberBatchesOnlySmallOrdinaryProposals(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		l := newBusyLeader(t)
		l.propose(t.Context(), "a")
		l.propose(t.Context(), strings.Repeat("large", maxJoinableBytes))
		l.submit(t.Context(), Proposal{Entry: &raftpb.Entry{Type: raftpb.EntryConfChange.Enum(), Data: []byte("change")}})
		l.submit(t.Context(), Proposal{Entry: &raftpb.Entry{Data: []byte("until")}, Until: time.Now().Add(time.Second)})
		l.propose(t.Context(), "b")

		l.expectSteps("l", "c", "u", "ab")
	})
}

func TestAbandonedProposalIsLeftOutOfItsBatch(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		l := newBusyLeader(t)
		ctx, abandon := context.WithCancel(t.Context())
		l.propose(ctx, "a")
		l.propose(t.Context(), "b")
		abandon()

		l.expectSteps("b")
	})
}

func TestProposalsBeyondTheQueueAreSubmittedAtOnce(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		l := newBusyLeader(t)
		for i := range maxQueuedCalls {
			l.propose(t.Context(), fmt.Sprint("q", i))
		}
		l.propose(t.Context(), "x")

		batches := slices.Repeat([]string{strings.Repeat("q", maxJoinedAttempts)}, maxQueuedCalls/maxJoinedAttempts)
		l.expectSteps(append([]string{"x"}, batches...)...)
	})
}

func TestBatchIsReportedAsDroppedOnlyAfterRaftHasSeenIt(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		l := newBusyLeader(t)
		l.raft = funcRaft{process: func(m *raftpb.Message) {
			l.record(m)
			if n := droppedAfterReadys(l.Transport); n > 0 {
				t.Errorf("%d attempts were reported as dropped while they waited for raft", n)
			}
		}}
		l.propose(t.Context(), "a")
		l.propose(t.Context(), "b")
		l.expectSteps("ab")

		if n := droppedAfterReadys(l.Transport); n != 2 {
			t.Errorf("%d attempts were reported after raft had dropped them, want 2", n)
		}
	})
}

func TestBatchedProposalThatCannotBeBoundGoesThroughRaftOnce(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		l := newBusyLeader(t)
		l.wg.Go(l.proposer.run)

		// An open attempt already has the ID of this entry.
		unbound := 0
		l.submit(t.Context(), Proposal{
			Entry:   &raftpb.Entry{Data: []byte("0")},
			Unbound: func(context.Context) error { unbound++; return nil },
		})
		l.expectSteps()

		if unbound != 1 {
			t.Errorf("Unbound was called %d times, want once", unbound)
		}
	})
}
