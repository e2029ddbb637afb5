package replica

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// A lazyDeadline is like the result of context.WithDeadline, but creates that only when Done is called. Few proposals
// wait for anything but their outcome, and such a context would be a third of a command's allocations.
type lazyDeadline struct {
	context.Context // the caller's, which has no deadline
	deadline        time.Time

	once    sync.Once
	created atomic.Bool // the fields below are set
	timed   context.Context
	cancel  context.CancelFunc
}

func (d *lazyDeadline) Deadline() (time.Time, bool) { return d.deadline, true }

func (d *lazyDeadline) Done() <-chan struct{} {
	d.once.Do(func() {
		d.timed, d.cancel = context.WithDeadline(d.Context, d.deadline)
		d.created.Store(true)
	})
	return d.timed.Done()
}

func (d *lazyDeadline) Err() error {
	if time.Until(d.deadline) <= 0 {
		d.Done()
	}
	if d.created.Load() {
		return d.timed.Err()
	}
	return d.Context.Err()
}

// release frees the timer, if there is one.
func (d *lazyDeadline) release() {
	if d.created.Load() {
		d.cancel()
	}
}
