package ordered

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/raftdv/dv/internal/order/barrier"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// errEarlierSends is the reason why a call of Send waits behind others.
var errEarlierSends = fmt.Errorf("%w: earlier calls of Send are waiting", ErrWindowFull)

// isTemporary reports whether a call that failed with err can succeed later.
func isTemporary(err error) bool {
	return errors.Is(err, ErrWindowFull) || errors.Is(err, barrier.ErrWedged) || errors.Is(err, barrier.ErrNotMember)
}

// A waiter is a blocked call of the application.
type waiter struct {
	try  func(endpoint.Instant) error
	err  error         // result of the latest attempt
	done chan struct{} // closed when err is final
}

// A waitList holds blocked calls, oldest first. It is bounded by the number of the application's
// goroutines, and is owned by the goroutine that processes inputs.
type waitList struct {
	// inOrder means that all calls wait for the same condition. None then overtakes another.
	inOrder bool
	waiters []*waiter
}

// retry repeats the blocked calls, and reports whether one of them has ended.
func (l *waitList) retry(now endpoint.Instant) bool {
	before := len(l.waiters)
	for i := 0; i < len(l.waiters); {
		w := l.waiters[i]
		w.err = w.try(now)

		switch {
		case !isTemporary(w.err):
			close(w.done)
			l.waiters = slices.Delete(l.waiters, i, i+1)
		case l.inOrder:
			return len(l.waiters) < before
		default:
			i++
		}
	}
	return len(l.waiters) < before
}

// remove ends the wait of w, and reports whether it was still waiting.
func (l *waitList) remove(w *waiter) bool {
	i := slices.Index(l.waiters, w)
	if i < 0 {
		return false
	}

	if l.inOrder {
		w.err = l.waiters[0].err // Only the first call is attempted, so only it knows the reason.
	}
	l.waiters = slices.Delete(l.waiters, i, i+1)
	return true
}

// await calls try on the goroutine that processes inputs, until it returns nil or a permanent error.
// If await returns an error, no call of try has succeeded.
func (g *Group) await(ctx context.Context, list *waitList, try func(endpoint.Instant) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}

	var w *waiter
	err := g.loop.do(func(now endpoint.Instant) error {
		err := errEarlierSends
		if !list.inOrder || len(list.waiters) == 0 {
			err = try(now)
		}
		if isTemporary(err) {
			w = &waiter{try: try, err: err, done: make(chan struct{})}
			list.waiters = append(list.waiters, w)
		}
		return err
	})
	if w == nil {
		return g.explainClosed(err)
	}

	select {
	case <-w.done:
		return w.err
	case <-g.stop:
	case <-ctx.Done():
	}

	// The call may succeed until it has been removed from the list.
	err = g.loop.do(func(endpoint.Instant) error {
		if list.remove(w) {
			return fmt.Errorf("%w (while waiting because of: %v)", ctx.Err(), w.err)
		}
		return nil
	})
	if err == ErrClosed {
		g.loop.waitIdle()
	}

	select {
	case <-w.done:
		return w.err
	default:
		return g.explainClosed(err)
	}
}

// explainClosed replaces ErrClosed with an error that includes the cause, if the group has closed
// itself.
func (g *Group) explainClosed(err error) error {
	if err != ErrClosed {
		return err
	}
	if cause := g.events.err(); cause != nil {
		return cause
	}
	return err
}
