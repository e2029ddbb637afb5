package engine

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/order/endpoint"
)

const (
	// MaxSharedReads limits the reads that have been added to a SharedReads and not yet taken.
	MaxSharedReads = 1 << 16
	// maxOpenBatches limits the batches that have begun, and so the work of a step. It is reached in an outage, and by
	// many reads at a member that is behind.
	maxOpenBatches = 64
	// minExpiryInterval is the least time between two searches of a batch for reads whose deadline has passed.
	minExpiryInterval = 10 * time.Millisecond
	// readRetryInterval is how long a request waits for an unchanged leader before it is repeated.
	readRetryInterval = 500 * time.Millisecond
)

// ReadRules decides how a single read is served. Reads implements it.
type ReadRules interface {
	Begin(now endpoint.Instant, testsLeadership bool) Read
	Ask(now endpoint.Instant, question uint64)
	Step(now endpoint.Instant, r *Read, applied uint64) ReadStep
}

// SharedReads serves the reads of a raftdv.Node. Reads that wait at the same time form a batch, which is then served
// like a single Read, through raft or as a quorum read. That Read begins after all reads of the batch, so its index
// and its floor are high enough for each of them (invariant Q2). Several batches may be open.
//
// The caller must call Begin and then Step whenever IsDue is true, and no later than Deadline.
type SharedReads struct {
	batches sharing     // its questions are the batches
	next    readBatch   // the batch that has not begun
	open    []readBatch // oldest first

	// Requests to raft are numbered from 1, and raft knows them by their number plus idOffset. The answer to a request
	// also holds for the earlier ones, so only the newest is ever repeated.
	idOffset uint64
	asked    uint64
	repeatAt time.Duration // when to repeat the newest request, or never if no batch waits for it

	// No open batch needs a step before the time stepAt, or before the index stepApplied is applied.
	stepAt      time.Duration
	stepApplied uint64

	pending  int // the reads in next, open and finished
	finished []raft.ReadState
	spare    []SharedRead // from a finished batch
}

// A readBatch is a set of reads that are served together.
type readBatch struct {
	Read
	reads   []SharedRead
	expires time.Duration // when to search for reads whose deadline has passed

	number  uint64   // its question in SharedReads.batches
	request uint64   // the request to raft that it waits for, or 0
	step    ReadStep // the last one
	changed bool     // it has begun or received an answer since that step
}

// A SharedRead is one of the reads of a SharedReads.
type SharedRead struct {
	// Context becomes the RequestCtx of the read's ReadState.
	Context []byte
	// Deadline is when the read is abandoned unless it has finished.
	Deadline time.Duration
	// TestsLeadership makes the read ask only raft; see Reads.Begin.
	TestsLeadership bool
	// Done, if not nil, is called instead of making a ReadState. It is for the member's own few reads, which are
	// never refused.
	Done func()
}

// NewSharedReads returns a SharedReads without reads. Each process needs a random idOffset, because the leader may
// still answer the requests of an earlier one.
func NewSharedReads(idOffset uint64) *SharedReads {
	return &SharedReads{idOffset: idOffset, repeatAt: never, stepAt: never, stepApplied: noIndex}
}

// noIndex is an index that is never applied.
const noIndex = ^uint64(0)

// Add adds a read. It returns false if MaxSharedReads are pending.
//
// If gathers is not 0, further reads are likely to follow. The caller should let the reads that are ready begin, and
// then pass gathers to Gathered.
func (q *SharedReads) Add(now time.Duration, r SharedRead) (gathers uint64, ok bool) {
	if q.pending >= MaxSharedReads && r.Done == nil {
		q.expireAll(now)
		if q.pending >= MaxSharedReads {
			return 0, false
		}
	}
	q.pending++

	b := &q.next
	if len(b.reads) == 0 || r.Deadline < b.expires {
		b.expires = r.Deadline
	}
	b.reads = append(b.reads, r)
	b.testsLeadership = b.testsLeadership || r.TestsLeadership

	switch number, action := q.batches.join(now); action {
	case askNow:
		q.batches.ask(now)
	case askAfterGathering:
		gathers = number
	case askNothing:
	}
	return gathers, true
}

// Gathering returns the number of reads in the batch for which Add has returned gathers, or 0 once that is due.
func (q *SharedReads) Gathering(gathers uint64) int {
	if q.batches.isAsked(gathers) {
		return 0
	}
	return len(q.next.reads)
}

// Gathered makes the batch due for which Add has returned gathers, unless that has happened meanwhile.
func (q *SharedReads) Gathered(now time.Duration, gathers uint64) {
	if !q.batches.isAsked(gathers) {
		q.batches.ask(now)
	}
}

// Deadline returns the latest time for the next calls of Begin and Step. It may be in the past.
func (q *SharedReads) Deadline() time.Duration {
	if q.batches.isUnsent() {
		return 0
	}
	return min(q.batches.deadline(), q.stepAt, q.repeatAt)
}

// IsDue reports whether Begin or Step has something to do.
func (q *SharedReads) IsDue(now time.Duration, applied uint64) bool {
	return now >= q.Deadline() || applied >= q.stepApplied
}

// Begin begins the next batch if that is due. Later reads join another.
func (q *SharedReads) Begin(now endpoint.Instant, rules ReadRules) {
	if now.Mono >= q.batches.deadline() {
		q.batches.ask(now.Mono)
	}
	if !q.batches.isUnsent() {
		return
	}
	q.batches.lastSent = true

	b := q.next
	q.next = readBatch{reads: q.spare}
	q.spare = nil

	// The newest batch starts again with this one. The older ones keep their requests, so some reads always finish.
	if last := len(q.open) - 1; last+1 == maxOpenBatches {
		newest := q.open[last]
		q.open = slices.Delete(q.open, last, last+1)
		b.reads = append(newest.reads, b.reads...)
		b.expires = min(b.expires, newest.expires)
		b.testsLeadership = b.testsLeadership || newest.testsLeadership
	}

	b.number = q.batches.last
	b.Read = rules.Begin(now, b.testsLeadership)
	if b.Gathers {
		rules.Ask(now, b.Question) // The reads have been gathered already.
	}
	q.open = append(q.open, b)
	q.markChanged(&q.open[len(q.open)-1])
}

// Step continues the open batches, given the applied index. If it returns a context, the caller must pass that to raft's
// ReadIndex, unless raft knows of no leader.
func (q *SharedReads) Step(now endpoint.Instant, rules ReadRules, applied uint64) (request []byte) {
	if now.Mono >= q.stepAt || applied >= q.stepApplied {
		q.stepOpen(now, rules, applied)
	}
	if now.Mono < q.repeatAt {
		return nil
	}

	if q.repeatAt != 0 {
		q.batches.timed = 0 // The time until the answer to a repetition is no round trip.
	}
	q.repeatAt = now.Mono + readRetryInterval
	return binary.BigEndian.AppendUint64(nil, q.idOffset+q.asked)
}

// stepOpen continues the batches that are due, and removes those that have no reads left.
func (q *SharedReads) stepOpen(now endpoint.Instant, rules ReadRules, applied uint64) {
	q.stepAt = never
	q.stepApplied = noIndex
	newRequest := q.asked + 1
	waitsForRaft := false

	for i := range q.open {
		b := &q.open[i]
		q.expire(now.Mono, b)
		if len(b.reads) > 0 && b.isDue(now.Mono, applied) {
			q.stepBatch(now, rules, applied, b, newRequest)
		}
		if len(b.reads) == 0 {
			continue
		}

		q.stepAt = min(q.stepAt, b.expires, b.until())
		q.stepApplied = min(q.stepApplied, b.awaited())
		waitsForRaft = waitsForRaft || b.request != 0
	}
	q.open = slices.DeleteFunc(q.open, func(b readBatch) bool { return len(b.reads) == 0 })

	if !waitsForRaft {
		q.repeatAt = never
	}
}

// stepBatch takes the next step of b. If that asks raft, it does so with the given request, which has not been made.
func (q *SharedReads) stepBatch(now endpoint.Instant, rules ReadRules, applied uint64, b *readBatch, request uint64) {
	b.changed = false
	b.others = uint64(len(b.reads) - 1)
	b.step = rules.Step(now, &b.Read, applied)

	switch {
	case b.step.Done:
		q.finish(now.Mono, b, applied)
	case b.step.AskRaft:
		b.request = request
		q.asked = request
		q.repeatAt = 0
	}
}

// finish removes the reads of b, which can be served from the applied state.
func (q *SharedReads) finish(now time.Duration, b *readBatch, applied uint64) {
	q.finished = slices.Grow(q.finished, len(b.reads))
	for _, r := range b.reads {
		switch {
		case r.Deadline <= now:
			q.pending--
		case r.Done != nil:
			q.pending--
			r.Done()
		default:
			q.finished = append(q.finished, raft.ReadState{Index: applied, RequestCtx: r.Context})
		}
	}

	clear(b.reads)
	q.spare = b.reads[:0]
	b.reads = nil
}

func (b *readBatch) isDue(now time.Duration, applied uint64) bool {
	return b.changed || now >= b.until() || applied >= b.awaited()
}

// until returns the time that the last step waits for.
func (b *readBatch) until() time.Duration { return cmp.Or(b.step.Until, never) }

// awaited returns the index that the last step waits for.
func (b *readBatch) awaited() uint64 { return cmp.Or(b.step.Applied, noIndex) }

// expire abandons the reads of b whose deadlines have passed.
func (q *SharedReads) expire(now time.Duration, b *readBatch) {
	if now < b.expires {
		return
	}

	before := len(b.reads)
	b.reads = slices.DeleteFunc(b.reads, func(r SharedRead) bool { return r.Deadline <= now })
	q.pending -= before - len(b.reads)

	b.expires = never
	for _, r := range b.reads {
		b.expires = min(b.expires, r.Deadline)
	}
	b.expires = max(b.expires, now+minExpiryInterval)
}

// expireAll makes room while the caller is too busy to call Step.
func (q *SharedReads) expireAll(now time.Duration) {
	q.expire(now, &q.next)
	if now >= q.stepAt {
		for i := range q.open {
			q.expire(now, &q.open[i])
		}
	}
}

// Raft passes one of raft's ReadStates to the batches that had asked by the time of its request.
func (q *SharedReads) Raft(now time.Duration, s raft.ReadState) {
	if len(s.RequestCtx) != 8 {
		return
	}
	request := binary.BigEndian.Uint64(s.RequestCtx) - q.idOffset
	if request > q.asked {
		return // It is that of an earlier process.
	}

	for i := range q.open {
		if b := &q.open[i]; b.request != 0 && b.request <= request {
			b.request = 0
			b.Read.Raft(s.Index)
			q.answered(now, b)
		}
	}
}

// Majority passes an Output.Read to the batches that wait for it.
func (q *SharedReads) Majority(now time.Duration, a ReadIndex) {
	for i := range q.open {
		if b := &q.open[i]; b.Question != 0 && b.Question <= a.Question && b.majority == 0 {
			b.Read.Majority(a.Index)
			q.answered(now, b)
		}
	}
}

func (q *SharedReads) answered(now time.Duration, b *readBatch) {
	q.markChanged(b)
	if q.batches.answer(now, b.number) {
		q.batches.ask(now)
	}
}

func (q *SharedReads) markChanged(b *readBatch) {
	b.changed = true
	q.stepAt = 0
}

// LeaderChanged makes the next Step repeat an open request, because raft drops requests without notice.
func (q *SharedReads) LeaderChanged() {
	q.batches.timed = 0 // An election is no round trip.
	if q.repeatAt != never {
		q.repeatAt = 0
	}
}

// Pending returns the number of reads that have been added, and neither abandoned nor taken.
func (q *SharedReads) Pending() int { return q.pending }

// HasFinished reports whether Take would return a read.
func (q *SharedReads) HasFinished() bool { return len(q.finished) > 0 }

// Take removes and returns the finished reads. The index of each is the applied index with which it has finished.
func (q *SharedReads) Take() []raft.ReadState {
	finished := q.finished
	q.finished = nil
	q.pending -= len(finished)
	return finished
}
