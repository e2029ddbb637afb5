package raftdv

import (
	"context"
	"errors"
	"time"

	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/ordered"
	"github.com/raftdv/dv/raftdv/internal/metrics"
)

// ErrCannotConfirm is returned by Transport.ConfirmLeader if some voter does not have
// Config.ConfirmLeader enabled, or if a majority is reached only through rafthttp.
var ErrCannotConfirm = errors.New("raftdv: cannot confirm the leader, because some voter does not take part: use a read index instead")

// ConfirmLeader waits until a majority has confirmed that this member leads. It needs neither the
// disk nor the raft loop of any member.
//
// If it returns nil, there was a moment during the call at which no fenced entry of a later term
// was committed (see Fence) and no later leader was confirmed. While calls are less than ten
// seconds apart and a majority is reachable, it returns without a round trip. That guarantee
// depends on the rates of the members' clocks; docs/decisions/0014-leases.md has the assumptions.
//
// If fresh is set, the call takes one round trip, and proves without any assumption on clocks that
// no entry of a later term was committed before it began.
//
// ConfirmLeader returns ErrCannotConfirm if CanConfirmLeader is or becomes false. At a member that
// does not lead or cannot reach a majority, it waits until ctx is done and returns ctx.Err().
func (t *Transport) ConfirmLeader(ctx context.Context, fresh bool) error {
	g := &t.driver
	var since time.Duration
	for first := true; ; first = false {
		var result engine.ConfirmResult
		var changed <-chan struct{}
		g.input(func(m *engine.Engine, now ordered.Instant) {
			if first {
				since = now.Mono
			}
			switch result = m.Confirm(now, since, fresh); {
			case result == engine.ConfirmPending:
				if g.confirmed == nil {
					g.confirmed = make(chan struct{})
				}
				changed = g.confirmed
			case result == engine.Confirmed && first:
				g.confirmations.Immediate++
			case result == engine.Confirmed:
				g.confirmations.Waited++
			}
		})
		switch result {
		case engine.Confirmed:
			return nil
		case engine.ConfirmUnavailable:
			return ErrCannotConfirm
		}
		select {
		case <-changed:
		case <-ctx.Done():
			g.mu.Lock()
			defer g.mu.Unlock()
			g.confirmations.Failed++
			return ctx.Err()
		case <-t.ctx.Done():
			return t.ctx.Err()
		}
	}
}

// CanConfirmLeader reports whether ConfirmLeader is available; see ErrCannotConfirm.
func (t *Transport) CanConfirmLeader() bool {
	t.driver.mu.Lock()
	defer t.driver.mu.Unlock()
	return t.driver.m.CanConfirm()
}

// Fence waits until this member's promises to the leaders of earlier terms have ended.
//
// A program that sets Config.ConfirmLeader chooses which entries are fenced: those that would make
// the answers of an earlier leader wrong, and all configuration changes. If a Ready contains such
// an entry, the program must call Fence with the entry's term before it writes the Ready or sends
// its messages.
//
// Fence blocks only just after a change of leader, for at most 100 ms plus one and a half round
// trips, and never for longer than Config.ElectionTimeout.
func (t *Transport) Fence(term uint64) {
	var wait time.Duration
	t.driver.input(func(m *engine.Engine, now ordered.Instant) { wait = m.Fence(now, term) - now.Mono })
	if wait <= 0 {
		return
	}
	select {
	case <-time.After(wait):
	case <-t.ctx.Done():
	}
}

func (g *driver) confirmationCounts() metrics.Confirmations {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.confirmations
}
