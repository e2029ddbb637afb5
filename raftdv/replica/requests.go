package replica

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/raftdv/dv/raftdv"
)

// maxRequests limits the calls that wait at one member.
const maxRequests = 1 << 16

// requests holds the calls that wait at this member, by their IDs.
//
// An entry carries the ID of its request. Each process counts from a random number, so that it does not take an entry of
// another member, or one from before a restart, for its own. The IDs also make equal commands differ, without which the
// Node could not retry them.
type requests[R any] struct {
	waiters sync.Pool // of *waiter[R]

	mu      sync.Mutex // guards the fields below
	lastID  uint64
	waiting map[uint64]chan outcome[R]
	terms   map[uint64]uint64 // of the confined commands among them
	err     error             // why the replica has stopped
}

// A waiter is what one request at a time needs to wait for its outcome.
type waiter[R any] struct {
	completed chan outcome[R] // receives the first outcome
	timer     *time.Timer     // nil until it is needed
}

// await returns the outcome, or the error of ctx.
func (w *waiter[R]) await(ctx context.Context) (none outcome[R], _ error) {
	// The timer stands in for the one that a lazyDeadline would have to create.
	var expired <-chan time.Time
	if d, ok := ctx.(*lazyDeadline); ok {
		if w.timer == nil {
			w.timer = time.NewTimer(0)
		}
		w.timer.Reset(time.Until(d.deadline))
		defer w.timer.Stop()
		expired = w.timer.C
		ctx = d.Context
	}

	select {
	case o := <-w.completed:
		return o, nil
	case <-expired:
		return none, context.DeadlineExceeded
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

func (q *requests[R]) init() {
	q.waiters.New = func() any { return &waiter[R]{completed: make(chan outcome[R], 1)} }
	q.lastID = rand.Uint64() >> 1 // No ID wraps around to 0.
	q.waiting = map[uint64]chan outcome[R]{}
	q.terms = map[uint64]uint64{}
}

// add returns the ID of a new request, and its waiter. term is that of a confined command, or 0.
func (q *requests[R]) add(term uint64) (uint64, *waiter[R], error) {
	w := q.waiters.Get().(*waiter[R])
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.err != nil {
		return 0, nil, q.err
	}
	if len(q.waiting) == maxRequests {
		return 0, nil, fmt.Errorf("replica: %d calls are waiting, so try again later: %w", maxRequests, raftdv.ErrBusy)
	}
	q.lastID++
	q.waiting[q.lastID] = w.completed
	if term != 0 {
		q.terms[q.lastID] = term
	}
	return q.lastID, w, nil
}

// complete ends the request id, if it is waiting.
func (q *requests[R]) complete(id uint64, o outcome[R]) {
	q.mu.Lock()
	completed := q.remove(id)
	q.mu.Unlock()

	if completed != nil {
		completed <- o
	}
}

// completeAll ends the requests of results that are waiting. It takes the lock once, and before it wakes the callers,
// whose next requests need it too.
func (q *requests[R]) completeAll(results []result[R]) {
	q.mu.Lock()
	for i := range results {
		results[i].completed = q.remove(results[i].request)
	}
	q.mu.Unlock()

	for _, r := range results {
		if r.completed != nil {
			r.completed <- outcome[R]{result: r.value}
		}
	}
}

// remove forgets the request id, and returns its channel, or nil if it is not waiting. The caller must hold mu.
func (q *requests[R]) remove(id uint64) chan<- outcome[R] {
	completed := q.waiting[id]
	delete(q.waiting, id)
	delete(q.terms, id)
	return completed
}

// completeConfined ends the commands that are confined to a term before the given one.
func (q *requests[R]) completeConfined(before uint64, o outcome[R]) {
	q.mu.Lock()
	terms := maps.Clone(q.terms)
	q.mu.Unlock()

	for id, term := range terms {
		if term < before {
			q.complete(id, o)
		}
	}
}

// stop ends all requests with err, and refuses new ones.
func (q *requests[R]) stop(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.err = err
	for _, completed := range q.waiting {
		completed <- outcome[R]{err: err, unknown: true}
	}
	clear(q.waiting)
}
