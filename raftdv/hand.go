package raftdv

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/election"
	"github.com/raftdv/dv/internal/engine"
)

// maxHandQueue bounds what waits for raft to take it after it was held; the oldest
// is lost, as raft allows for.
const maxHandQueue = 4096

// handQueue holds what goes to raft past the goroutines that receive: what the
// arbiter has released, and its own words to campaign.
type handQueue struct {
	// busy: something is queued, or is being handed over. It changes under mu, and
	// is read for each message that passes.
	busy    atomic.Bool
	mu      sync.Mutex // guards the fields below
	items   []handItem
	lost    int           // since next told of it
	drained chan struct{} // closed when busy ends, nil if nobody waits for that
	queued  chan struct{} // holds one: items is not empty
}

type handItem struct {
	engine.ToRaft
	at time.Duration
}

func (q *handQueue) init() { q.queued = make(chan struct{}, 1) }

func (q *handQueue) add(msgs []engine.ToRaft, now time.Duration) {
	q.mu.Lock()
	for _, m := range msgs {
		q.items = append(q.items, handItem{m, now})
	}
	if n := len(q.items) - maxHandQueue; n > 0 {
		q.items = append(q.items[:0], q.items[n:]...)
		q.lost += n
	}
	q.busy.Store(true)
	q.mu.Unlock()
	signal(q.queued)
}

// next returns what is queued, and how many were lost since it was asked last;
// with nothing it says that all is handed over.
func (q *handQueue) next() (items []handItem, lost int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	items, lost, q.items, q.lost = q.items, q.lost, nil, 0
	if len(items) == 0 {
		q.busy.Store(false)
		if q.drained != nil {
			close(q.drained)
			q.drained = nil
		}
	}
	return items, lost
}

// empty returns a channel that is closed when all that is queued now is handed
// over, nil if nothing is queued.
func (q *handQueue) empty() <-chan struct{} {
	if !q.busy.Load() {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.busy.Load() && q.drained == nil {
		q.drained = make(chan struct{})
	}
	return q.drained
}

// hand gives raft what was held and the words to campaign. It has a goroutine of
// its own: raft may take its time.
func (g *driver) hand() {
	for {
		select {
		case <-g.hands.queued:
		case <-g.t.ctx.Done():
			return
		}
		for items, lost := g.hands.next(); len(items) > 0; items, lost = g.hands.next() {
			if lost > 0 {
				g.t.lg.Warn("messages that were held are lost, as raft takes none: is its loop or its disk stuck?",
					zap.String("local-member-id", g.t.ID.String()), zap.Int("lost", lost))
			}
			for _, it := range items {
				if !it.Campaign || g.campaigns(it.at) {
					g.process(it.Message)
				}
			}
		}
	}
}

// campaigns reports whether a word to campaign still holds: others wait for its
// campaign for a Patience, and elections may have been switched off.
func (g *driver) campaigns(since time.Duration) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	a := g.m.Arbiter()
	return a.State().Mode == election.On && time.Since(g.t.started) <= since+a.AttemptTimeout()
}

func (g *driver) process(m *raftpb.Message) {
	ctx := g.t.ctx
	if p := g.t.peer(types.ID(m.GetFrom())); p != nil {
		ctx = p.ctx
	}
	if err := g.t.Raft.Process(ctx, m); err != nil && ctx.Err() == nil {
		g.t.lg.Warn("failed to process Raft message", zap.Error(err))
	}
}

// reports are peers that raft is to be told are unreachable. That is done outside of the goroutine that found
// it: it may be raft's own.
type reports struct {
	mu     sync.Mutex // guards the field below
	peers  []fabric.MemberID
	queued chan struct{} // holds one: peers is not empty
}

func (r *reports) add(ids []fabric.MemberID) {
	r.mu.Lock()
	for _, id := range ids {
		if !slices.Contains(r.peers, id) {
			r.peers = append(r.peers, id)
		}
	}
	r.mu.Unlock()
	signal(r.queued)
}

// report tells raft.
func (g *driver) report() {
	r := &g.reports
	for {
		select {
		case <-r.queued:
		case <-g.t.ctx.Done():
			return
		}
		r.mu.Lock()
		peers := r.peers
		r.peers = nil
		r.mu.Unlock()
		for _, id := range peers {
			if g.t.peer(types.ID(id)) != nil && g.t.ctx.Err() == nil {
				g.t.Raft.ReportUnreachable(uint64(id))
			}
		}
	}
}

// longWait is what a client notices.
const longWait = 100 * time.Millisecond

// CatchUp is to be called before raft's Propose, as etcd-dv does. It waits, and at most until ctx ends:
//
//   - after this process stood still, until the transport has read what others said meanwhile, 50 ms at most.
//     This member may have been replaced as leader without knowing it, and what it accepts now would be lost.
//   - after this process began, until the leader knows its log, a minute at most. A write that reaches this member
//     within a snapshot, and not as an entry of the log, is never answered. It needs Config.Members.
//     It then waits for up to half a second until a fabric reaches the leader.
//
// The log says when that took longer than longWait.
func (t *Transport) CatchUp(ctx context.Context) {
	g, began := &t.driver, time.Now()
	defer func() {
		if took := time.Since(began); took >= longWait {
			g.waited.Do(func() {
				t.lg.Info("a write has waited until this member had caught up", zap.String("local-member-id", t.ID.String()), zap.Duration("took", took))
			})
		}
	}()
	select {
	case <-g.settled:
	default:
		g.kick() // who votes alone waits for nobody
		select {
		case <-g.settled:
		case <-ctx.Done():
		case <-t.ctx.Done():
		}
	}
	g.catchUp(ctx)
}

// catchUp waits, once, until this member has heard what happened while it stood still. It
// reports whether ctx still lives.
func (g *driver) catchUp(ctx context.Context) bool {
	g.mu.Lock()
	now := g.now()
	wait := g.m.CaughtUp(now) - now.Mono
	g.mu.Unlock()
	if wait <= 0 {
		return ctx.Err() == nil
	}
	t := time.NewTimer(wait)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
