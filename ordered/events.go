package ordered

import (
	"context"
	"fmt"
	"sync"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

const (
	// maxEventBytes bounds the total size of the bodies in the event queue, in addition to
	// Config.MaxEvents.
	maxEventBytes = 64 << 20
	// Keyed messages may fill one part in keyedShare of the queue. A slow consumer therefore keeps
	// admitting ordered messages.
	keyedShare = 4
	// maxQueuedLarge is the number of queued large messages at which further senders have to wait.
	maxQueuedLarge = 8
)

// A usage counts the events in a queue. It becomes full at either limit, and stays full until both
// counts have fallen to half their limits.
type usage struct {
	events    int
	bytes     int
	maxEvents int
	maxBytes  int
	full      bool
}

// add counts an event that was added (n = 1) or removed (n = -1), and reports whether that ended
// the full condition.
func (u *usage) add(e *event, n int) (drained bool) {
	u.events += n
	u.bytes += n * len(e.Body)

	drained = u.full && u.events <= u.maxEvents/2 && u.bytes <= u.maxBytes/2
	if drained {
		u.full = false
	}
	if u.events >= u.maxEvents || u.bytes >= u.maxBytes {
		u.full = true
	}
	return drained
}

// A queueStatus is what a service needs to know about the application's event queue.
type queueStatus struct {
	all        usage
	keyed      usage
	large      usage
	received   int64 // total cost of the events that the application has taken
	inCallback bool  // whether the application is running Snapshot or Restore
	inAnswer   bool  // whether it is running Answer
}

func newQueueStatus(limit int) queueStatus {
	return queueStatus{
		all:   usage{maxEvents: limit, maxBytes: maxEventBytes},
		keyed: usage{maxEvents: max(limit/keyedShare, 1), maxBytes: maxEventBytes / keyedShare},
		large: usage{maxEvents: maxQueuedLarge, maxBytes: maxEventBytes},
	}
}

// add is like usage.add for all usages to which the event belongs.
func (s *queueStatus) add(e *event, n int) (drained bool) {
	switch {
	case e.Key != nil:
		drained = s.keyed.add(e, n)
	case e.Large != nil:
		drained = s.large.add(e, n)
	}
	allDrained := s.all.add(e, n)

	if n < 0 {
		s.received += endpoint.Cost(e.Body)
	}
	return drained || allDrained
}

// eventQueue holds events until Receive returns them.
type eventQueue struct {
	mu        sync.Mutex
	list      []event
	storage   []event // the array of list, from its start
	limit     int
	counts    queueStatus
	closed    error         // why the queue was closed, or nil
	restoring bool          // the application is running Restore
	discarded bool          // an event was lost, so no later one may be returned
	arrived   chan struct{} // signals that the list is not empty or the queue is closed; capacity 1
	notFull   chan struct{} // signals that the list is below the limit; capacity 1

	// All messages with a timestamp after joined and up to passed have been added to the queue.
	joined  fabric.Timestamp
	passed  fabric.Timestamp
	changed chans.Broadcast // woken when passed or the list changes
}

func (q *eventQueue) init(most int) {
	q.counts = newQueueStatus(most)
	q.limit = most
	q.arrived = make(chan struct{}, 1)
	q.notFull = make(chan struct{}, 1)
}

func (q *eventQueue) status() queueStatus {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.counts
}

// add appends copies of the events.
func (q *eventQueue) add(es []event) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.discarded {
		return
	}

	q.reserve(len(es))
	q.list = append(q.list, es...)
	for i := range es {
		q.counts.add(&es[i], 1)
		if gap, ok := es[i].gapUpTo(); ok {
			q.joined = viewchange.MaxTimestamp(q.joined, gap)
		}
	}

	if len(q.list) > 0 {
		chans.Signal(q.arrived)
	}
}

// reserve makes space for n more events at the end of the list. The list moves through its array as events
// are taken, and returns to the start if that frees enough. The caller must hold mu.
func (q *eventQueue) reserve(n int) {
	needed := len(q.list) + n
	if needed <= cap(q.list) {
		return
	}
	if 2*needed > len(q.storage) {
		q.storage = make([]event, 2*needed)
	}

	// The two parts do not overlap, because the list fills at most half of the array.
	moved := copy(q.storage, q.list)
	clear(q.list)
	q.list = q.storage[:moved]
}

// gapUpTo reports whether the application may have missed messages before e, and up to which
// timestamp.
func (e *event) gapUpTo() (t fabric.Timestamp, gap bool) {
	switch {
	case e.callback != nil:
		return e.callback.snapshot.version.timestamp, e.isRestore()
	case e.View == nil || !e.View.Member || e.View.Stayed:
		return fabric.Timestamp{}, false
	}
	// A member that has caught up has missed nothing, unless the group itself has lost messages.
	return e.View.View.Floor, !e.Notice || e.Recovered
}

// take removes and returns the first event, blocking until there is one. drained reports that some
// usage of the queue is no longer full.
func (q *eventQueue) take(ctx context.Context) (e event, drained bool, err error) {
	for {
		q.mu.Lock()
		q.noteCallback()
		if len(q.list) > 0 {
			e, drained = q.pop()
			q.mu.Unlock()
			return e, drained, nil
		}
		ended := q.closed
		q.mu.Unlock()

		if ended != nil {
			chans.Signal(q.arrived) // wake the next caller
			return e, false, ended
		}
		if !chans.Await(ctx, q.arrived) {
			return e, false, ctx.Err()
		}
	}
}

// noteCallback records which function of the application runs next. Receive runs it between the take that
// returns its event and the following one. The caller must hold mu.
func (q *eventQueue) noteCallback() {
	next := &event{}
	if len(q.list) > 0 {
		next = &q.list[0]
	}
	if q.restoring {
		q.changed.Wake()
	}

	q.counts.inCallback = next.callback != nil
	q.counts.inAnswer = next.query != nil
	q.restoring = next.isRestore()
}

// pop is like take for a list that is not empty. The caller must hold mu.
func (q *eventQueue) pop() (e event, drained bool) {
	e = q.list[0]
	q.list[0] = event{} // The array must not keep the body alive.
	q.list = q.list[1:]
	if len(q.list) == 0 {
		q.list = q.storage[:0] // The start of the array is still in the cache.
	}
	drained = q.counts.add(&e, -1)

	q.changed.Wake()
	if len(q.list) < q.limit {
		chans.Signal(q.notFull)
	}
	if len(q.list) > 0 {
		chans.Signal(q.arrived) // A signal wakes only one caller, which passes it on.
	}
	return e, drained
}

// pass records that all messages up to the given timestamp have been added.
func (q *eventQueue) pass(upTo fabric.Timestamp) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.passed.Before(upTo) {
		q.passed = upTo
		q.changed.Wake()
	}
}

// waitPassed implements Group.WaitDelivered.
func (q *eventQueue) waitPassed(ctx context.Context, t fabric.Timestamp) error {
	for {
		moved, err := q.hasPassed(t)
		if moved == nil {
			return err
		}
		if !chans.Await(ctx, moved) {
			return ctx.Err()
		}
	}
}

// hasPassed returns the result of waitPassed if it is known. Otherwise it returns a channel that is
// closed when the caller should check again.
func (q *eventQueue) hasPassed(t fabric.Timestamp) (again <-chan struct{}, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()

	isQueued := !q.discarded && !q.passed.Before(t)
	switch {
	case !q.joined.IsZero() && !q.joined.Before(t):
		return nil, fmt.Errorf("%w: joined at timestamp %v, requested timestamp %v", ErrMissed, q.joined, t)
	case isQueued && !q.restoring && !q.hasEventUpTo(t):
		return nil, nil
	case q.closed != nil:
		return nil, q.closed
	}
	return q.changed.Next(), nil
}

// hasEventUpTo reports whether the list contains a message at or before t, a view that begins before
// t, or a call of Restore ahead of the first later message. The caller must hold mu.
func (q *eventQueue) hasEventUpTo(t fabric.Timestamp) bool {
	for i := range q.list {
		switch e := &q.list[i]; {
		case e.isRestore(), e.View != nil && e.View.View.Floor.Before(t):
			return true
		case e.Class >= fabric.ClassAgreed:
			// Ordered messages are queued by timestamp, so the first one decides.
			return !t.Before(e.Timestamp)
		}
	}
	return false
}

// isFull reports whether the queue will be full once the given number of additional events has been
// added.
func (q *eventQueue) isFull(coming int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.list)+coming >= q.limit && q.closed == nil
}

// wait blocks until the queue is below its limit or closed.
func (q *eventQueue) wait() {
	for {
		q.mu.Lock()
		ok := len(q.list) < q.limit || q.closed != nil
		q.mu.Unlock()
		if ok {
			chans.Signal(q.notFull) // wake the next waiter
			return
		}
		<-q.notFull
	}
}

// close makes take return err once the queue is empty. It reports whether this is the first call.
func (q *eventQueue) close(err error) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed != nil {
		return false
	}

	q.closed = err
	q.changed.Wake()
	chans.Signal(q.arrived)
	chans.Signal(q.notFull)
	return true
}

// err returns the reason why the queue was closed, or nil if it is open.
func (q *eventQueue) err() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.closed
}

// discard drops all present and future events of a closed queue, and returns the queue's error.
func (q *eventQueue) discard() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.list = nil
	q.storage = nil
	q.discarded = true
	return q.closed
}
