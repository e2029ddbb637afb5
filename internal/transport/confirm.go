package transport

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/transport/metrics"
)

// ErrCannotConfirm is returned by Transport.ConfirmLeader if some voter does not have
// Config.ConfirmLeader enabled, or if a majority is reached only through the fallback.
var ErrCannotConfirm = errors.New(
	"raftdv: ConfirmLeader is unavailable because it is not enabled on every voter: use a read index instead")

// slowFence is the wait in FenceTerm from which it is logged.
const slowFence = 100 * time.Millisecond

// A confirmer holds the callers that are waiting in ConfirmLeader. driver.mu guards its state.
type confirmer struct {
	*env
	driver  *driver
	changed chans.Broadcast // woken when a confirmation may have arrived
	counts  metrics.Confirmations
}

// ConfirmLeader waits until a majority has confirmed that this member is the leader. It depends on
// neither the disk nor the raft loop of any member.
//
// If it returns nil, there was a moment during the call at which no fenced entry of a later term
// was committed (see Fence) and no later leader was confirmed. That guarantee depends on the rates
// of the members' clocks; docs/design/requests.md#leases states the assumptions.
//
// As long as calls are less than ten seconds apart and a majority is reachable, it returns without a round trip,
// unless all voters have answered the last request within 4 ms. A confirmation outlasts the loss of the majority by
// up to 100 ms, or by nearly an election timeout if the other voters were no majority already.
//
// If fresh is true, the call takes one round trip and proves, without any assumption about clocks,
// that no entry of a later term was committed before the call began.
//
// ConfirmLeader returns ErrCannotConfirm if CanConfirmLeader is or becomes false. At a member that
// is not the leader or cannot reach a majority, it waits until ctx is done and returns ctx.Err().
func (t *Transport) ConfirmLeader(ctx context.Context, fresh bool) error {
	return t.confirmer.confirm(ctx, fresh)
}

// confirm implements Transport.ConfirmLeader.
func (c *confirmer) confirm(ctx context.Context, fresh bool) error {
	var since time.Duration
	for first := true; ; first = false {
		var result engine.ConfirmResult
		var changed <-chan struct{}
		c.driver.request(func(e *engine.Engine, now endpoint.Instant) {
			if first {
				since = now.Mono
			}

			result = e.Confirmer.Confirm(now, since, fresh)
			switch {
			case result == engine.ConfirmPending:
				// The channel is taken under the same lock as the result, so no change is missed.
				changed = c.changed.Next()
			case result == engine.Confirmed && first:
				c.counts.Immediate++
			case result == engine.Confirmed:
				c.counts.Waited++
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
			c.driver.lockForRequest()
			defer c.driver.mu.Unlock()
			c.counts.Failed++
			return ctx.Err()
		case <-c.ctx.Done():
			return c.ctx.Err()
		}
	}
}

// IsLeaderConfirmed is like ConfirmLeader with fresh set to false, but returns false instead of waiting or failing.
func (t *Transport) IsLeaderConfirmed() (confirmed bool) {
	t.driver.request(func(e *engine.Engine, now endpoint.Instant) {
		confirmed = e.Confirmer.Confirm(now, now.Mono, false) == engine.Confirmed
		if confirmed {
			t.confirmer.counts.Immediate++
		}
	})
	return confirmed
}

// CanConfirmLeader reports whether ConfirmLeader is available; see ErrCannotConfirm.
func (t *Transport) CanConfirmLeader() bool {
	t.driver.lockForRequest()
	defer t.driver.mu.Unlock()
	return t.driver.engine.Confirmer.Available()
}

// Fence waits until the leaders of earlier terms can no longer rely on this member's confirmation
// of their leadership (see ConfirmLeader).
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
	t.driver.input(func(e *engine.Engine, now endpoint.Instant) { wait = e.Fence(now, term) - now.Mono })
	if wait <= 0 {
		return
	}

	chans.Await(t.ctx, time.After(wait))
}

// FenceTerm waits until no leader of an earlier term can rely on a window, which is a confirmation that lasts for an
// election timeout. A program that sets Config.ConfirmLeader must call it before it writes or sends its first entry of
// each term, also after a restart.
//
// FenceTerm blocks only if that leader depended on this member when it was last heard, and is not heard now.
func (t *Transport) FenceTerm(term uint64) {
	var began time.Time
	for {
		var wait time.Duration
		var changed <-chan struct{}
		t.driver.input(func(e *engine.Engine, now endpoint.Instant) {
			wait = e.FenceTerm(now, term) - now.Mono
			changed = t.confirmer.changed.Next()
		})
		if wait <= 0 {
			break
		}

		if began.IsZero() {
			began = time.Now()
		}

		// The engine ends the window at its deadline.
		if !chans.Await(t.ctx, changed) {
			return
		}
	}

	if waited := time.Since(began); !began.IsZero() && waited >= slowFence {
		t.lg.Info("delayed the first entries of a term, because the previous leader may still have been renewing leases",
			t.idField(), slog.Uint64("term", term), slog.Duration("delay", waited))
	}
}
