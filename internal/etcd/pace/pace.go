package pace

import (
	"context"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/chans"
)

const (
	// MaxReadyBytes is the size of the large proposals that a leader accepts in one iteration of its raft
	// loop. A slow disk writes that well within an election timeout.
	MaxReadyBytes = 16 << 20
	// maxSmallEntry is the size up to which an entry is not paced. If it was forwarded, it still waits
	// behind the large entries of the same peer.
	maxSmallEntry = 16 << 10
	// maxSyncTime is the duration of a sync up to which a burst is paced. Each Ready costs a sync, so on a
	// slower disk pacing would make writes time out that stock etcd completes.
	maxSyncTime = 400 * time.Millisecond
)

// Wrap returns a node that spreads a burst of large proposals over several Readys.
//
// Raft would put the whole burst into one Ready, and the leader sends no heartbeat until it has written
// that. Followers that have received the burst, or as much of it as raft lets be in flight, would then
// replace the leader.
//
// syncTime returns how long the recent writes to the WAL have taken.
func Wrap(n raft.Node, syncTime func() time.Duration) raft.Node {
	return &pacedNode{
		Node:     n,
		syncTime: syncTime,
		ownTurn:  make(turn, 1),
		turn:     make(turn, 1),
		renewed:  make(chan struct{}, 1),
	}
}

type pacedNode struct {
	raft.Node
	syncTime func() time.Duration

	// Each peer's proposals come one at a time. So do this member's own, by ownTurn, or they would crowd
	// out the peers' in the queue for turn.
	ownTurn turn
	turn    turn

	used    atomic.Int64  // the part of MaxReadyBytes that this iteration has used
	renewed chan struct{} // signaled when used is reset
}

// A turn is held by one goroutine at a time, in the order of their arrival.
type turn chan struct{}

// take waits for the turn, and returns false if ctx is done first.
func (t turn) take(ctx context.Context) bool {
	select {
	case t <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (t turn) release() { <-t }

// Propose implements raft.Node.
func (n *pacedNode) Propose(ctx context.Context, data []byte) error {
	return n.pace(ctx, len(data), true, func() error { return n.Node.Propose(ctx, data) })
}

// Step implements raft.Node.
func (n *pacedNode) Step(ctx context.Context, m *raftpb.Message) error {
	if m.GetType() != raftpb.MsgProp || len(m.Entries) == 0 {
		return n.Node.Step(ctx, m)
	}

	// Only small entries share a proposal.
	size := len(m.Entries[0].GetData())
	own := m.GetFrom() == m.GetTo()
	return n.pace(ctx, size, own, func() error { return n.Node.Step(ctx, m) })
}

// pace calls propose when there is room for an entry of the given size. If ctx is done first, the proposal
// is lost without an error. etcd then reports its usual timeout, as for a proposal that waits for the disk.
func (n *pacedNode) pace(ctx context.Context, size int, own bool, propose func() error) error {
	if size <= maxSmallEntry {
		return propose()
	}

	// ownTurn includes the call of propose, or a burst would gather there while raft has no leader.
	if own {
		if !n.ownTurn.take(ctx) {
			return nil
		}
		defer n.ownTurn.release()
	}

	if !n.reserve(ctx, size) {
		return nil
	}
	return propose()
}

// reserve waits for room for an entry of the given size, and returns false if ctx is done first.
func (n *pacedNode) reserve(ctx context.Context, size int) bool {
	if !n.turn.take(ctx) {
		return false
	}
	defer n.turn.release()

	for n.used.Load() >= MaxReadyBytes && n.syncTime() <= maxSyncTime && n.replicates() {
		if !chans.Await(ctx, n.renewed) {
			return false
		}
	}
	n.used.Add(int64(size))
	return true
}

// replicates reports whether this member would append a proposal and send it to followers. Only a leader's
// status has their progress.
func (n *pacedNode) replicates() bool {
	status := n.Status()
	return len(status.Progress) > 1 && status.LeadTransferee == raft.None
}

// Advance implements raft.Node. Even if raft drops every proposal, the heartbeats keep causing Readys.
func (n *pacedNode) Advance() {
	n.Node.Advance()
	n.renew()
}

// Stop implements raft.Node. The proposals that are waiting then fail with raft.ErrStopped.
func (n *pacedNode) Stop() {
	n.Node.Stop()
	n.renew()
}

func (n *pacedNode) renew() {
	n.used.Store(0)
	chans.Signal(n.renewed)
}
