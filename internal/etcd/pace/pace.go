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

// A Pacer spreads a burst of large proposals over several Readys.
//
// Raft would put the whole burst into one Ready, and the leader sends no heartbeat until it has written
// that. Followers that have received the burst, or as much of it as raft lets be in flight, would then
// replace the leader.
type Pacer struct {
	status   func() raft.Status
	syncTime func() time.Duration

	// Each peer's proposals come one at a time. So do this member's own, by ownTurn, or they would crowd
	// out the peers' in the queue for turn.
	ownTurn turn
	turn    turn

	used    atomic.Int64  // the part of MaxReadyBytes that this iteration has used
	renewed chan struct{} // signaled when used is reset
}

// New returns a Pacer for the node with the given Status method. syncTime returns how long the recent writes to the WAL
// have taken.
func New(status func() raft.Status, syncTime func() time.Duration) *Pacer {
	return &Pacer{
		status:   status,
		syncTime: syncTime,
		ownTurn:  make(turn, 1),
		turn:     make(turn, 1),
		renewed:  make(chan struct{}, 1),
	}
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

// Propose passes data to propose, which is the node's method of that name, when there is room for it.
func (p *Pacer) Propose(ctx context.Context, data []byte, propose func(context.Context, []byte) error) error {
	return p.pace(ctx, len(data), true, func() error { return propose(ctx, data) })
}

// Step is like Propose, for a MsgProp.
func (p *Pacer) Step(
	ctx context.Context, m *raftpb.Message, step func(context.Context, *raftpb.Message) error,
) error {
	if len(m.Entries) == 0 {
		return step(ctx, m)
	}

	// Only small entries share a proposal.
	size := len(m.Entries[0].GetData())
	own := m.GetFrom() == m.GetTo()
	return p.pace(ctx, size, own, func() error { return step(ctx, m) })
}

// pace calls propose when there is room for an entry of the given size. If ctx is done first, the proposal
// is lost without an error. etcd then reports its usual timeout, as for a proposal that waits for the disk.
func (p *Pacer) pace(ctx context.Context, size int, own bool, propose func() error) error {
	if size <= maxSmallEntry {
		return propose()
	}

	// ownTurn includes the call of propose, or a burst would gather there while raft has no leader.
	if own {
		if !p.ownTurn.take(ctx) {
			return nil
		}
		defer p.ownTurn.release()
	}

	if !p.reserve(ctx, size) {
		return nil
	}
	return propose()
}

// reserve waits for room for an entry of the given size, and returns false if ctx is done first.
func (p *Pacer) reserve(ctx context.Context, size int) bool {
	if !p.turn.take(ctx) {
		return false
	}
	defer p.turn.release()

	for p.used.Load() >= MaxReadyBytes && p.syncTime() <= maxSyncTime && p.replicates() {
		if !chans.Await(ctx, p.renewed) {
			return false
		}
	}
	p.used.Add(int64(size))
	return true
}

// replicates reports whether this member would append a proposal and send it to followers. Only a leader's
// status has their progress.
func (p *Pacer) replicates() bool {
	status := p.status()
	return len(status.Progress) > 1 && status.LeadTransferee == raft.None
}

// Renew must be called after the node's Advance, and after its Stop. Even if raft drops every proposal, the heartbeats
// keep causing Readys.
func (p *Pacer) Renew() {
	p.used.Store(0)
	chans.Signal(p.renewed)
}
