package raftdv

import (
	"context"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/ordered"
	"github.com/raftdv/dv/raftdv/internal/metrics"
)

// maxRetryWindow is for how long an attempt can be retried if its context has no deadline.
const maxRetryWindow = time.Minute

// A Proposal is an entry for Transport.Propose.
type Proposal struct {
	// Entry has the Type and Data to commit. It must not be modified after the call.
	Entry *raftpb.Entry
	// Unbound proposes the same entry through raft, as raft.Node.Propose or ProposeConfChange does.
	// It is called, at most once, when the entry cannot be bound to a term. No retry follows it.
	Unbound func(context.Context) error
	// MayRetry, if not nil, is called before each retry, and after a wait for a leader. It may
	// block. If it returns false the proposal is given up, and is certain never to be committed.
	MayRetry func(context.Context) bool
}

// Propose proposes an entry, and proposes it again whenever it is lost for certain, until it is
// committed or ctx is done. The entry is committed at most once (invariant X1 in docs/invariants.md).
//
// As with raft.Node.Propose, the caller waits for the entry to be applied after the call has returned.
// Retries, and the wait for a leader, happen in the background, so ctx must stay alive until then.
// Neither an error nor the end of ctx means that the entry will not be committed.
//
// An entry is not retried if Config.ProposalID is nil or returns 0 for it, if the leader has no
// ProposalID or is a stock member, or if a snapshot arrives that may contain it. If ctx has no deadline,
// an attempt that was sent is retried only if it is found lost within a minute.
//
// Do not use Propose for entries that are only valid while this member leads: they would be retried
// at its successor.
func (t *Transport) Propose(ctx context.Context, p Proposal) error {
	return t.attempt(ctx, &proposing{ctx, p})
}

// RetriesEnabled reports whether Config.ProposalID is set, without which Propose never retries.
func (t *Transport) RetriesEnabled() bool { return t.cfg.ProposalID != nil }

// proposing is a call of Propose. It is the tag of its attempts in the engine.
type proposing struct {
	ctx context.Context
	Proposal
}

// attempt makes one attempt. ctx is the context of p, or one derived from it.
func (t *Transport) attempt(ctx context.Context, p *proposing) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	window := maxRetryWindow
	if deadline, ok := ctx.Deadline(); ok {
		window = time.Until(deadline)
	}
	var own *raftpb.Message
	var bound bool
	s := scratches.Get().(*scratch)
	t.driver.input(func(m *engine.Engine, now ordered.Instant) {
		own, s.frames, bound = m.Propose(now, p.Entry, now.Mono+window, p, s.frames)
	})
	t.transmit(s)
	switch {
	case !bound:
		return p.Unbound(ctx)
	case own != nil:
		defer t.driver.stepped(own)
		return t.Raft.Process(ctx, own)
	}
	return nil
}

// stepped tells the engine that raft has been given an attempt.
func (g *driver) stepped(m *raftpb.Message) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.m.Stepped(m)
}

// retryLost starts a goroutine for each lost attempt, because raft may block a retry. The engine
// bounds the number of attempts.
func (g *driver) retryLost() {
	for {
		select {
		case <-g.retryable:
		case <-g.t.ctx.Done():
			return
		}
		g.mu.Lock()
		lost := g.lost
		g.lost = nil
		g.mu.Unlock()
		for _, l := range lost {
			g.t.wg.Go(func() { g.retry(l) })
		}
	}
}

func (g *driver) retry(lost engine.LostAttempt) {
	p := lost.Tag.(*proposing)
	if lost.Reason == engine.RetryDropped {
		select {
		case <-time.After(engine.RetryPause):
		case <-g.t.ctx.Done():
			return
		}
	}
	// Stop waits for this goroutine, so it must not stay blocked in raft.
	ctx, cancel := context.WithCancel(p.ctx)
	defer cancel()
	defer context.AfterFunc(g.t.ctx, cancel)()
	if ctx.Err() != nil || p.MayRetry != nil && !p.MayRetry(ctx) {
		return
	}
	g.mu.Lock()
	switch lost.Reason {
	case engine.RetryTermEnded:
		g.retries.TermEnded++
	case engine.RetryDropped:
		g.retries.Dropped++
	}
	g.mu.Unlock()
	_ = g.t.attempt(ctx, p) // The caller of Propose has no way to learn of an error; its context ends.
}

func (g *driver) retryCounts() metrics.Retries {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.retries
}

// silenceEvery is how often Silent looks at the peers.
const silenceEvery = 20 * time.Millisecond

// SilentPeers returns the peers that are inactive, or that are not heard within Config.ControlTimeout from
// now. It returns as soon as it has heard all others, or when ctx is done. A stock peer is judged by
// ActiveSince alone.
//
// A hung leader is replaced long before its connections time out and ActiveSince changes. A program
// that retries a configuration change should therefore use Silent to check that it keeps a quorum.
func (t *Transport) SilentPeers(ctx context.Context) (silent []types.ID) {
	ctx, cancel := context.WithTimeout(ctx, t.cfg.ControlTimeout)
	defer cancel()
	began := time.Since(t.started)
	tick := time.NewTicker(silenceEvery)
	defer tick.Stop()
	for {
		silent = silent[:0]
		certain := true
		for _, s := range t.signs() {
			switch p := t.peer(types.ID(s.Peer)); {
			case p == nil:
			case p.activeSince().IsZero():
				silent = append(silent, p.id)
			case s.Heard < began && !p.isStock():
				silent, certain = append(silent, p.id), false
			}
		}
		if certain {
			return silent
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return silent
		}
	}
}
