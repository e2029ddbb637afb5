package ordered

import (
	"errors"
	"fmt"
	"slices"

	"github.com/raftdv/dv/internal/order/endpoint"
)

// errEarlierSends is the reason why a call of Send waits behind others.
var errEarlierSends = fmt.Errorf("%w: earlier calls of Send are waiting", ErrBusy)

// A waitError makes a call wait for the given reason.
type waitError struct{ reason error }

func (e waitError) Error() string { return e.reason.Error() }

// isTemporary reports whether a call that failed with err can succeed later.
func isTemporary(err error) bool {
	if _, waits := err.(waitError); waits {
		return true
	}
	return errors.Is(err, ErrBusy) || errors.Is(err, ErrNotReady)
}

// An attempt runs a call of the application once, on the goroutine that processes inputs.
type attempt = func(endpoint.Instant) error

// A waiter is a blocked call of the application.
type waiter struct {
	try  attempt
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
