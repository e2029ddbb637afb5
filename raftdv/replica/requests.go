package replica

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"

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
	mu      sync.Mutex
	lastID  uint64
	waiting map[uint64]chan outcome[R]
	terms   map[uint64]uint64 // of the confined commands among them
	err     error             // why the replica has stopped
}

func (q *requests[R]) init() {
	q.lastID = rand.Uint64() >> 1 // No ID wraps around to 0.
	q.waiting = map[uint64]chan outcome[R]{}
	q.terms = map[uint64]uint64{}
}

// add returns the ID of a new request, and the channel that receives its first outcome. term is that of a confined
// command, or 0.
func (q *requests[R]) add(term uint64) (uint64, <-chan outcome[R], error) {
	completed := make(chan outcome[R], 1)
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.err != nil {
		return 0, nil, q.err
	}
	if len(q.waiting) == maxRequests {
		return 0, nil, fmt.Errorf("replica: %d calls are waiting, so try again later: %w", maxRequests, raftdv.ErrBusy)
	}
	q.lastID++
	q.waiting[q.lastID] = completed
	if term != 0 {
		q.terms[q.lastID] = term
	}
	return q.lastID, completed, nil
}

// complete ends the request id, if it is waiting.
func (q *requests[R]) complete(id uint64, o outcome[R]) {
	if completed := q.remove(id); completed != nil {
		completed <- o
	}
}

func (q *requests[R]) remove(id uint64) chan<- outcome[R] {
	q.mu.Lock()
	defer q.mu.Unlock()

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
