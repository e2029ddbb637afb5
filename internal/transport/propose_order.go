package transport

import (
	"context"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// With Config.OrderProposals, Propose only decides whether a proposal is accepted, and normally needs no lock for that.
// One goroutine of the program, the Submitter's, then takes the accepted calls through the engine's queue, many at a
// time. First attempts and retries all leave by that goroutine, so none can overtake another on its way to raft.

// A Submitter is the part of the program that calls Transport.Submit.
type Submitter interface {
	// Queue must pass c to Submit, after the calls that it has queued earlier, unless it returns an error or the
	// program stops. It may block until ctx is done.
	Queue(ctx context.Context, c *Call) error
	// Wake asks for a call of Submit, which is needed even without calls. It is called with a lock held, at most
	// once between two of those, and must not block.
	Wake()
}

// A Call is a proposal that Propose has accepted.
type Call struct {
	engine.Call
	until time.Time // from which Submit computes the deadline
}

// A Submitted is a proposal for this member's raft.
type Submitted struct {
	Message *raftpb.Message
	// Until, unless it is zero, is when an ordinary proposal must stop waiting for raft to have a leader.
	Until time.Time
}

const (
	// maxWaitingCalls limits the accepted proposals that wait for their first attempt. Further calls of Propose block.
	// The engine limits those that wait for a retry.
	maxWaitingCalls = 1 << 16

	// Submit releases driver.mu after maxTurnCalls calls, or maxTurnBytes of their data, so that a long queue does not
	// delay heartbeats. Calls that have expired do not count, because they cost little.
	maxTurnCalls = 256
	maxTurnBytes = 1 << 20
)

// A callIntake holds what the callers of Propose need to know of the engine's queue.
type callIntake struct {
	slots chan struct{} // holds a value for each proposal that waits for its first attempt

	// pending is the sum of LimitedBytes over the calls on their way to the engine. inEngine is at least Queue.Bytes,
	// which only Submit raises. A call counts in inEngine before it leaves pending.
	pending  atomic.Uint64
	inEngine atomic.Uint64
}

// keepsOrder reports whether proposals pass through the engine's queue.
func (pr *proposer) keepsOrder() bool { return pr.cfg.OrderProposals && pr.cfg.ProposalID != nil }

// accept passes p to the Submitter, unless it returns an error.
func (pr *proposer) accept(ctx context.Context, p Proposal) error {
	if err := ctx.Err(); err != nil {
		return err
	}

	a := &pr.intake
	if !chans.Offer(a.slots, struct{}{}) {
		select {
		case a.slots <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		case <-pr.ctx.Done():
			return raft.ErrStopped
		}
	}

	c := &Call{Call: engine.Call{Entry: p.Entry, LimitedBytes: p.LimitedBytes}, until: p.Until}
	if p.Lost != nil || p.MayRetry != nil {
		c.Tag = &proposeCall{Proposal: p}
	}

	err := raft.ErrProposalDropped
	if pr.reserve(p.LimitedBytes) {
		err = pr.cfg.Submitter.Queue(ctx, c)
	}
	if err != nil {
		a.pending.Add(-p.LimitedBytes)
		<-a.slots
	}
	return err
}

// reserve counts size as pending, and reports whether the engine admits a proposal of that size.
func (pr *proposer) reserve(size uint64) bool {
	a, limit := &pr.intake, pr.cfg.MaxRetryBytes
	others := a.pending.Add(size) - size
	if size == 0 || limit == 0 || others+a.inEngine.Load() <= limit {
		return true
	}

	var admitted bool
	pr.driver.lockForWrite()
	defer pr.driver.mu.Unlock()
	pr.driver.inputLocked(func(e *engine.Engine, now endpoint.Instant) {
		admitted = e.Queue.Admit(now, a.pending.Load()-size)
		a.inEngine.Store(e.Queue.Bytes())
	})
	return admitted
}

// Submit passes calls to the engine's queue, and makes the attempts that are due. It sends those for another member.
// It appends the messages for this member's raft to dst, which the caller must pass on in that order: a leader's
// attempts, which go to StepAttempts, and ordinary proposals for a leader that takes no attempts.
//
// Only one goroutine may call Submit. It never waits for raft.
func (t *Transport) Submit(calls []*Call, dst []Submitted) []Submitted {
	s := submission{proposer: &t.proposer, calls: calls, forRaft: dst}
	for !s.done {
		frames := scratches.Get().(*scratch)
		t.driver.input(func(e *engine.Engine, now endpoint.Instant) { frames.frames = s.turn(e, now, frames.frames) })
		t.sender.transmit(frames)
	}
	return s.forRaft
}

// A submission is the state of one call of Submit.
type submission struct {
	*proposer
	calls   []*Call // those that the engine does not have yet
	forRaft []Submitted
	done    bool
}

// turn does as much as one turn at driver.mu allows, and appends the frames to send to dst.
func (s *submission) turn(e *engine.Engine, now endpoint.Instant, dst []engine.Frame) []engine.Frame {
	s.driver.checkStall(now) // Otherwise new writes would need the lock just to ask.
	wall := time.Now()
	unsent := e.Queue.Unsent()

	var added, attempted uint64 // bytes
	for i := 0; i < maxTurnCalls && attempted < maxTurnBytes && !s.done; i++ {
		// A call is added only when no other is due, so that it does not expire behind those that came with it.
		c := e.Queue.Next(now)
		if c == nil && len(s.calls) > 0 {
			next := s.calls[0]
			s.calls = s.calls[1:]
			next.Deadline = now.Mono + next.until.Sub(wall)
			added += next.LimitedBytes
			unsent++

			e.Queue.Add(now, &next.Call)
			c = e.Queue.Next(now)
		}

		if c != nil {
			attempted += uint64(len(c.Entry.GetData()))
			dst = s.attempt(now, c, dst)
		}
		s.done = c == nil && len(s.calls) == 0
	}

	s.intake.inEngine.Store(e.Queue.Bytes())
	s.intake.pending.Add(-added)
	for range unsent - e.Queue.Unsent() {
		<-s.intake.slots
	}
	return dst
}

// attempt makes an attempt for c, and appends its frame, if any, to dst.
func (s *submission) attempt(now endpoint.Instant, c *engine.Call, dst []engine.Frame) []engine.Frame {
	s.count(c.Reason)

	m, dst, bound := s.driver.engine.Propose(now, c.Entry, c.Deadline, c, dst)
	switch {
	case !bound:
		m = &raftpb.Message{Type: raftpb.MsgProp.Enum(), Entries: []*raftpb.Entry{c.Entry}}
		s.forRaft = append(s.forRaft, Submitted{Message: m, Until: time.Now().Add(c.Deadline - now.Mono)})
	case m != nil:
		s.forRaft = append(s.forRaft, Submitted{Message: m})
	}
	return dst
}
