package transport

import (
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// StateMachine is the part of a program that Transport.Read needs. Its methods must be safe for
// concurrent use.
type StateMachine interface {
	// Lead returns the leader in raft's most recent SoftState, or 0 if there is none.
	Lead() uint64
	// AppliedIndex returns the index of the last applied entry.
	AppliedIndex() uint64
	// ApplyWait returns a channel that is closed once all entries up to index have been applied.
	ApplyWait(index uint64) <-chan struct{}
}

// quorumReads holds the reads that are waiting for a quorum's response.
type quorumReads struct {
	*env
	driver  *driver
	waiting []*reader    // guarded by driver.mu
	shared  *SharedReads // nil unless ShareReads was called; guarded by driver.mu
}

// A reader is the state of one pending call of Transport.Read.
type reader struct {
	engine.Read
	answer   chan uint64 // receives the quorum's read index; has capacity one
	answered bool        // whether the index was received, so that the read is no longer in the waiting list
}

// Floor returns the index that this member must have applied before it sends a linearizable
// response for which it did not call Read, such as the remaining time of a lease. Followers may
// already have committed entries up to this index early. Floor returns 0 unless Config.EarlyCommit
// is set.
func (t *Transport) Floor() uint64 {
	if !t.cfg.EarlyCommit {
		return 0
	}

	t.driver.lockForRequest()
	defer t.driver.mu.Unlock()
	return t.driver.engine.Reads.Floor()
}

// AheadLimit returns the index up to which the program may apply committed entries before raft delivers
// them, without leaving the other voters further behind. It returns 0 if a voter is known to lack early commit.
func (t *Transport) AheadLimit() uint64 {
	t.driver.lockForRequest()
	defer t.driver.mu.Unlock()
	return t.driver.engine.Reads.AheadLimit()
}

// Read returns nil once p has applied enough entries for a linearizable read. At the leader, it always
// asks raft, so that the program can use it to find out whether the member still leads.
//
// readIndex must perform raft's standard linearizable read: request a read index and wait until it
// is applied. Read calls it if quorum reads are disabled or unavailable, or if a quorum does not
// respond promptly, and returns its error. readIndex may be called more than once. If it is still
// running when Read returns, its context is canceled.
func (t *Transport) Read(ctx context.Context, p StateMachine, readIndex func(context.Context) error) error {
	if !t.cfg.QuorumReads && !t.cfg.EarlyCommit {
		return readIndex(ctx)
	}

	leads := p.Lead() == uint64(t.localID)
	return t.reads.read(ctx, p, leads, readIndex)
}

// ReadData is like Read, for a caller that needs only current data. The leader then uses quorum reads
// too, which do not wait for its raft loop. They can succeed after it has been replaced.
func (t *Transport) ReadData(ctx context.Context, p StateMachine, readIndex func(context.Context) error) error {
	if !t.cfg.QuorumReads {
		return t.Read(ctx, p, readIndex)
	}
	return t.reads.read(ctx, p, false, readIndex)
}

// read implements Transport.Read and Transport.ReadData.
func (q *quorumReads) read(
	ctx context.Context, p StateMachine, testsLeadership bool, readIndex func(context.Context) error,
) error {
	r := q.begin(testsLeadership)
	defer q.end(r)

	var applied uint64
	var byRaft chan error
	for {
		applied = max(applied, p.AppliedIndex())
		s, in := q.step(r, applied)
		if s.Done {
			return nil
		}

		if s.AskRaft && r.Question == 0 {
			// No quorum was asked, so there is nothing else to wait for.
			if err := readIndex(ctx); err != nil {
				return err
			}
			r.Raft(0)
			continue
		}
		if s.AskRaft {
			// Raft races the quorum, whose response may still come first.
			asking, cancel := context.WithCancel(ctx)
			defer cancel()
			byRaft = make(chan error, 1)
			go func(done chan<- error) { done <- readIndex(asking) }(byRaft)
		}

		// A channel stays nil, and thus blocks, unless this step waits for it.
		var reached <-chan struct{}
		if s.Applied != 0 {
			reached = p.ApplyWait(s.Applied)
		}
		var again <-chan time.Time
		if s.Until != 0 {
			again = time.After(in)
		}

		select {
		case index := <-r.answer:
			r.answered = true
			r.Majority(index)
		case err := <-byRaft:
			if err != nil {
				return err
			}
			r.Raft(0)
		case <-reached:
			applied = s.Applied
		case <-again:
		case <-ctx.Done():
			return ctx.Err()
		case <-q.ctx.Done():
			return readIndex(ctx) // The program's own error describes the shutdown best.
		}
	}
}

func (q *quorumReads) begin(testsLeadership bool) *reader {
	r := new(reader)
	q.driver.request(func(e *engine.Engine, now endpoint.Instant) {
		r.Read = e.Reads.Begin(now, testsLeadership)
		if r.Question != 0 {
			r.answer = make(chan uint64, 1)
			q.waiting = append(q.waiting, r)
		}
	})

	if r.Gathers {
		// The reads that are ready to run can join the question meanwhile. If there are none, this returns at once.
		runtime.Gosched()
		q.driver.request(func(e *engine.Engine, now endpoint.Instant) { e.Reads.Ask(now, r.Question) })
	}
	return r
}

// step asks the engine for the next step of a read. It also returns the time after which to ask
// again.
func (q *quorumReads) step(r *reader, applied uint64) (s engine.ReadStep, in time.Duration) {
	q.driver.lockForRequest()
	defer q.driver.mu.Unlock()

	now := q.driver.now()
	s = q.driver.engine.Reads.Step(now, &r.Read, applied)
	return s, s.Until - now.Mono
}

func (q *quorumReads) end(r *reader) {
	if r.Question == 0 || r.answered {
		return
	}

	q.driver.lockForRequest()
	defer q.driver.mu.Unlock()
	q.waiting = slices.DeleteFunc(q.waiting, func(o *reader) bool { return o == r })
}

// answer passes a quorum's read index to the reads that it covers. The caller must hold driver.mu.
func (q *quorumReads) answer(a engine.ReadIndex) {
	if a.Question == 0 {
		return
	}
	if q.shared != nil {
		q.shared.majority(a)
	}

	q.waiting = slices.DeleteFunc(q.waiting, func(r *reader) bool {
		if r.Question > a.Question {
			return false // The read began after the question was sent, so the index may be too old.
		}
		r.answer <- a.Index // This cannot block, because each read is answered once.
		return true
	})
}
