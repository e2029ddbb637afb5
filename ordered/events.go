package ordered

import (
	"context"
	"fmt"
	"sync"

	"github.com/raftdv/dv/fabric"
)

// eventQueue holds the events that wait for Receive.
type eventQueue struct {
	mu      sync.Mutex
	list    []Event
	limit   int
	wasFull bool // add said so; take has to say when there is room again
	closed  bool
	arrived chan struct{} // signals that the list is not empty, or that the queue ended; holds one
	notFull chan struct{} // signals that the list is below limit; holds one

	// Messages stamped after joined, and up to passed, have been added.
	joined, passed fabric.Timestamp
	changed        chan struct{} // closed when that or the list changes; nil: nobody waits
}

func (q *eventQueue) init(most int) {
	q.limit, q.arrived, q.notFull = most, make(chan struct{}, 1), make(chan struct{}, 1)
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// add adds events. full: no more shall come for now.
func (q *eventQueue) add(es []Event) (full bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.list = append(q.list, es...)
	for i := range es {
		if in := es[i].View; in != nil && in.Member && !in.Stayed {
			q.joined = in.View.Floor
		}
	}
	if len(q.list) > 0 {
		signal(q.arrived)
	}
	q.wasFull = q.wasFull || len(q.list) >= q.limit
	return q.wasFull
}

// take returns the first event, and waits for it. low: there is room again after add had reported
// full.
func (q *eventQueue) take(ctx context.Context) (e Event, low bool, err error) {
	for {
		q.mu.Lock()
		if len(q.list) > 0 {
			e, q.list = q.list[0], q.list[1:]
			q.notifyChanged()
			if low = q.wasFull && len(q.list) <= q.limit/2; low {
				q.wasFull = false
			}
			if len(q.list) < q.limit {
				signal(q.notFull)
			}
			if len(q.list) > 0 {
				signal(q.arrived)
			}
			q.mu.Unlock()
			return e, low, nil
		}
		q.list = nil
		ended := q.closed
		q.mu.Unlock()
		if ended {
			signal(q.arrived) // for the next caller
			return e, false, ErrClosed
		}
		select {
		case <-q.arrived:
		case <-ctx.Done():
			return e, false, ctx.Err()
		}
	}
}

// pass says that all messages up to a stamp have been added.
func (q *eventQueue) pass(upTo fabric.Timestamp) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.passed.Before(upTo) {
		q.passed = upTo
		q.notifyChanged()
	}
}

// notifyChanged wakes those in waitPassed. mu is held.
func (q *eventQueue) notifyChanged() {
	if q.changed != nil {
		close(q.changed)
		q.changed = nil
	}
}

// waitPassed is Group.Passed.
func (q *eventQueue) waitPassed(ctx context.Context, t fabric.Timestamp) error {
	for {
		moved, err := q.hasPassed(t)
		if moved == nil {
			return err
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// hasPassed returns the answer of waitPassed, or a channel that says when to ask again.
func (q *eventQueue) hasPassed(t fabric.Timestamp) (again <-chan struct{}, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case !q.joined.IsZero() && !q.joined.Before(t):
		return nil, fmt.Errorf("%w: it joined at %v, and was asked for %v", ErrMissed, q.joined, t)
	case !q.passed.Before(t) && !q.hasEventUpTo(t):
		return nil, nil
	case q.closed:
		return nil, ErrClosed
	case q.changed == nil:
		q.changed = make(chan struct{})
	}
	return q.changed, nil
}

// hasEventUpTo reports whether the list has a message up to t, or a view that begins before it. mu is held.
func (q *eventQueue) hasEventUpTo(t fabric.Timestamp) bool {
	for i := range q.list {
		switch e := &q.list[i]; {
		case e.View != nil && e.View.View.Floor.Before(t):
			return true
		case e.Class >= fabric.ClassAgreed:
			return !t.Before(e.Timestamp)
		}
	}
	return false
}

// isFull reports whether there is no room beyond so many events that are already coming.
func (q *eventQueue) isFull(coming int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.list)+coming >= q.limit && !q.closed
}

// wait waits until there is room, or the queue has ended.
func (q *eventQueue) wait() {
	for {
		q.mu.Lock()
		ok := len(q.list) < q.limit || q.closed
		q.mu.Unlock()
		if ok {
			signal(q.notFull) // for the next one that waits
			return
		}
		<-q.notFull
	}
}

func (q *eventQueue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.notifyChanged()
	signal(q.arrived)
	signal(q.notFull)
}
