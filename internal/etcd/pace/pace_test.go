package pace

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

const (
	largeEntry      = 1 << 20
	entriesPerReady = MaxReadyBytes / largeEntry
)

// A recordingNode is the leader of the given number of members. It accepts every proposal until it is stopped.
type recordingNode struct {
	raft.Node
	members  int
	latency  time.Duration // of its disk
	stopped  bool
	accepted chan uint64 // the sender of each proposal, or 0 for Propose
}

func newPacedNode(members int) (raft.Node, *recordingNode) {
	inner := &recordingNode{members: members, accepted: make(chan uint64, 10*entriesPerReady)}
	return pacedNode{Node: inner, pacer: New(inner.Status, func() time.Duration { return inner.latency })}, inner
}

// A pacedNode uses a Pacer as the server's node does.
type pacedNode struct {
	raft.Node
	pacer *Pacer
}

func (n pacedNode) Propose(ctx context.Context, data []byte) error {
	return n.pacer.Propose(ctx, data, n.Node.Propose)
}

func (n pacedNode) Step(ctx context.Context, m *raftpb.Message) error {
	return n.pacer.Step(ctx, m, n.Node.Step)
}

func (n pacedNode) Advance() { n.pacer.Renew() }

func (n pacedNode) Stop() {
	n.Node.Stop()
	n.pacer.Renew()
}

func (n *recordingNode) Propose(ctx context.Context, _ []byte) error {
	return n.Step(ctx, &raftpb.Message{})
}

func (n *recordingNode) Step(_ context.Context, m *raftpb.Message) error {
	if n.stopped {
		return raft.ErrStopped
	}
	n.accepted <- m.GetFrom()
	return nil
}

func (n *recordingNode) Status() (s raft.Status) {
	s.Progress = map[uint64]tracker.Progress{}
	for id := range n.members {
		s.Progress[uint64(id+1)] = tracker.Progress{}
	}
	return s
}

func (n *recordingNode) Advance() {}

func (n *recordingNode) Stop() { n.stopped = true }

// take returns the senders of the proposals that have arrived since the last call, once no more can arrive.
func (n *recordingNode) take() (senders []uint64) {
	synctest.Wait()
	for range len(n.accepted) {
		senders = append(senders, <-n.accepted)
	}
	return senders
}

// stepLarge begins to pass large proposals of the given member to the leader, which is member 1.
func stepLarge(t *testing.T, n raft.Node, from uint64, count int) {
	m := &raftpb.Message{
		Type:    raftpb.MsgProp.Enum(),
		From:    &from,
		To:      new(uint64(1)),
		Entries: []*raftpb.Entry{{Data: make([]byte, largeEntry)}},
	}
	for range count {
		go func() { _ = n.Step(t.Context(), m) }()
	}
	synctest.Wait()
}

func TestBurstIsSpreadOverReadys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, inner := newPacedNode(3)
		stepLarge(t, n, 1, 2*entriesPerReady+1)

		for i, want := range []int{entriesPerReady, entriesPerReady, 1} {
			if got := len(inner.take()); got != want {
				t.Errorf("Ready %d has %d entries, want %d", i, got, want)
			}
			n.Advance()
		}
	})
}

func TestBurstIsNotPacedWithoutFollowers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, inner := newPacedNode(1)
		stepLarge(t, n, 1, 2*entriesPerReady)

		if got := len(inner.take()); got != 2*entriesPerReady {
			t.Errorf("raft has %d entries, want all %d", got, 2*entriesPerReady)
		}
	})
}

func TestBurstIsNotPacedOnASlowDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, inner := newPacedNode(3)
		inner.latency = 2 * maxSyncTime
		stepLarge(t, n, 1, 2*entriesPerReady)

		if got := len(inner.take()); got != 2*entriesPerReady {
			t.Errorf("raft has %d entries, want all %d", got, 2*entriesPerReady)
		}
	})
}

func TestSmallProposalOvertakesBurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, inner := newPacedNode(3)
		stepLarge(t, n, 1, 2*entriesPerReady)
		inner.take()

		go func() { _ = n.Propose(t.Context(), make([]byte, maxSmallEntry)) }()
		if got := inner.take(); !slices.Equal(got, []uint64{0}) {
			t.Errorf("raft has received proposals from %v, want only the small one", got)
		}
	})
}

func TestForwardedProposalDoesNotWaitForWholeBurstAtLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, inner := newPacedNode(3)
		stepLarge(t, n, 1, 3*entriesPerReady)
		stepLarge(t, n, 2, 1)
		inner.take()

		// The next Ready has room for only two entries.
		paced := n.(pacedNode).pacer
		paced.used.Store(MaxReadyBytes - 2*largeEntry)
		paced.renewed <- struct{}{}
		if got := inner.take(); len(got) != 2 || !slices.Contains(got, 2) {
			t.Errorf("raft has received proposals from %v, want one of each member", got)
		}
	})
}

func TestWaitingProposalsExpireWithoutError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, inner := newPacedNode(3)
		stepLarge(t, n, 1, entriesPerReady)
		inner.take()

		// The second proposal waits for its turn, and expires first.
		results := make(chan error, 2)
		for _, timeout := range []time.Duration{2 * time.Second, time.Second} {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			go func() { results <- n.Propose(ctx, make([]byte, largeEntry)) }()
			synctest.Wait()
		}
		if err := errors.Join(<-results, <-results); err != nil {
			t.Errorf("Propose returned %v, want no error", err)
		}

		n.Advance()
		if got := inner.take(); len(got) > 0 {
			t.Errorf("raft has received %d expired proposals", len(got))
		}
	})
}

func TestWaitingProposalFailsWhenNodeStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := newPacedNode(3)
		stepLarge(t, n, 1, entriesPerReady)

		result := make(chan error)
		go func() { result <- n.Propose(t.Context(), make([]byte, largeEntry)) }()
		synctest.Wait()

		n.Stop()
		if err := <-result; !errors.Is(err, raft.ErrStopped) {
			t.Errorf("Propose returned %v, want %v", err, raft.ErrStopped)
		}
	})
}
