package engine

import (
	"cmp"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/order/endpoint"
)

// A Queue decides when this member's proposals are attempted, with Config.OrderProposals and Config.ProposalID. It
// keeps them in the order of their calls (invariant X4), and stays empty while there is a leader that loses nothing.
// See docs/design/requests.md#order. Its caller must
//
//  1. ask Admit before it accepts a proposal that may be refused,
//  2. pass the accepted ones to Add, in the order of their calls, and
//  3. call Next until it returns nil, both after Add and when Output.ProposalsDue is set.
//
// The caller also limits how many proposals wait for their first attempt. maxAttempts limits the others.
type Queue struct {
	*env
	retries *Retries

	waiting  []*Call       // sorted by place
	unsent   int           // those among them that have had no attempt
	bytes    uint64        // the sum of their LimitedBytes
	places   uint64        // the last place that was assigned
	resumeAt time.Duration // the end of the pause after a drop
	reported bool          // Output.ProposalsDue was set, and Next has not returned nil since
}

// A Call is a proposal that keeps its place among the others.
type Call struct {
	// Entry must not be modified after Queue.Add.
	Entry *raftpb.Entry
	// Deadline is the time at which the call stops waiting, and its retries end.
	Deadline time.Duration
	// LimitedBytes is the size that counts against Config.MaxRetryBytes while the call waits.
	LimitedBytes uint64
	// Tag, if not nil, means that the caller decides on retries. A lost attempt is then listed in Output.Lost with
	// this tag, and loses its place.
	Tag any
	// Reason says why the call needs an attempt. The queue sets it.
	Reason RetryReason

	place uint64
}

// Admit reports whether the caller may accept another proposal. pending is the sum of LimitedBytes over the calls that
// it has accepted, but not yet passed to Add. Only a leader refuses; see Config.MaxRetryBytes.
func (q *Queue) Admit(now endpoint.Instant, pending uint64) bool {
	q.begin(now)
	return q.retries.makeRoom(q.bytes, pending, q.cfg.MaxRetryBytes)
}

// Bytes returns the size of the queued calls and the open attempts. While that and the pending bytes together are
// within Config.MaxRetryBytes, the caller need not ask Admit.
func (q *Queue) Bytes() uint64 { return q.bytes + q.retries.openBytes }

// Add puts c behind all earlier calls.
func (q *Queue) Add(now endpoint.Instant, c *Call) {
	q.begin(now)
	c.Deadline = max(c.Deadline, q.now+1) // A call that need not wait gets its attempt, however late it is.

	q.places++
	c.place = q.places
	q.insert(c, RetryNotSent)
}

// insert puts c in its place.
func (q *Queue) insert(c *Call, reason RetryReason) {
	i, _ := slices.BinarySearchFunc(q.waiting, c.place, func(other *Call, place uint64) int {
		return cmp.Compare(other.place, place)
	})
	q.waiting = slices.Insert(q.waiting, i, c)
	q.bytes += c.LimitedBytes

	c.Reason = reason
	switch reason {
	case RetryNotSent:
		q.unsent++
	case RetryDropped:
		q.resumeAt = q.now + RetryPause
	}
}

// Next removes and returns the first call if it is due, and otherwise returns nil. It skips the calls that have
// expired. Before any other input, the caller must pass the result to Engine.Propose, with the call itself as the tag.
// A leader's attempts must reach its raft in that order.
func (q *Queue) Next(now endpoint.Instant) *Call {
	q.begin(now)
	for q.dueAt() <= q.now {
		if c := q.removeFirst(); q.now < c.Deadline {
			return c
		}
	}

	q.reported = false
	return nil
}

func (q *Queue) removeFirst() *Call {
	c := q.waiting[0]
	q.waiting[0] = nil
	if len(q.waiting) == 1 {
		q.waiting = q.waiting[:0] // Most calls are alone in the queue, and can reuse its array.
	} else {
		q.waiting = q.waiting[1:]
	}

	q.bytes -= c.LimitedBytes
	if c.Reason == RetryNotSent {
		q.unsent--
	}
	return c
}

// Unsent returns the number of calls that wait for their first attempt.
func (q *Queue) Unsent() int { return q.unsent }

// dueAt returns when the first call may be attempted, unless an input changes that.
func (q *Queue) dueAt() time.Duration {
	if len(q.waiting) == 0 || !q.retries.canKeepOrder() {
		return never
	}
	if q.waiting[0].Reason == RetryNotSent {
		return max(q.resumeAt, q.now+q.retries.backoff(q.now))
	}
	return q.resumeAt
}

// deadline returns when Output.ProposalsDue must be set.
func (q *Queue) deadline() time.Duration {
	if q.reported {
		return never
	}
	return q.dueAt()
}

// report sets Output.ProposalsDue if a call has become due. Many inputs can have that effect, so the engine looks
// whenever it is asked for its output.
func (q *Queue) report() {
	if q.deadline() <= q.now {
		q.reported = true
		q.out.ProposalsDue = true
	}
}
