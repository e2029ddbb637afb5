package fabrictest

import (
	"errors"
	"time"

	"github.com/raftdv/dv/fabric"
)

const (
	// steadyFrame is the body size in bytes. It is small enough that a receiver may consume many
	// frames before it sends an ack.
	steadyFrame = 4000
	// steadyLongTimeout is the ack timeout if frames must not expire and the run is not
	// deterministic. The case's usual timeout is shorter than a pause of an idle machine, and than
	// the backoff after four retransmissions that a lossy network happens to drop.
	steadyLongTimeout = 5 * time.Second
	// The receiving port is expected to fill its buffer within the ack timeout divided by
	// steadyFillDivisor.
	steadyFillDivisor = 8
)

var steadyCase = testCase{
	name: "tickets/steady receiver",
	contract: "F2: a frame expires only when its lane has made no progress for the ticket timeout, " +
		"even if it has waited longer",
	// The queue is so long that the receiver consumes a batch of frames in a fraction of the timeout.
	// Otherwise a single lost packet could stop the lane's progress for a whole timeout.
	opt: Options{TicketTimeout: 300 * time.Millisecond, QueueBytes: 2 << 20},
	fn:  ticketsSteady,
}

func ticketsSteady(e *env) {
	if e.f.TolerateStalls {
		e.steady() // A stall stops the lane's progress, so frames may expire.
		return
	}

	if !e.virtual() {
		longer := e.opt
		longer.TicketTimeout = steadyLongTimeout
		e = newEnv(e.tb, e.f, &testCase{opt: longer, members: len(e.ids)})
	}
	if losses := e.steady(); losses > 0 {
		e.violate("F2: tickets timed out although the receiver kept consuming frames (%s)", e.lossReasons())
	}
}

// steady makes a receiver consume frames so slowly that the last frame of a full queue waits longer
// than the ack timeout. It returns the number of frames that timed out. A port that accepts only as
// much as its receiver can buffer passes trivially, because no frame has to wait.
func (e *env) steady() (losses int) {
	a, b := e.pair()
	timeout := e.port(a).Capabilities().TicketTimeout
	resolved := func() bool { return e.count(e.pending) == 0 }

	e.faultsInjected = true
	e.stall(b, a)
	e.fill(a, b, fabric.LaneAppend, steadyFrame)
	// If the receiver's buffer absorbed and acked all frames, fill the sender's queue again.
	if e.eventually(timeout/steadyFillDivisor, resolved) {
		e.fill(a, b, fabric.LaneAppend, steadyFrame)
	}

	// At this pace, consuming a full queue takes two timeouts.
	each := 2 * timeout / time.Duration(e.opt.QueueBytes/steadyFrame)
	now := func() time.Duration { return time.Duration(e.port(a).Now().Nanos) }
	due := now()
	e.onDeliver(b, func(_ fabric.MemberID, frames []fabric.Frame) {
		d := time.Duration(len(frames)) * each
		if !e.virtual() {
			time.Sleep(d)
			return
		}

		// A handler cannot sleep in virtual time. Stall the member instead, until the loop below
		// finds that the time is up.
		due = now() + d
		e.stall(b)
	})
	if !e.virtual() {
		e.unstall(b)
	}

	limit := fabric.MaxTimeoutFactor * timeout
	if e.f.TolerateStalls {
		limit += e.f.Slack
	}
	e.mustEventually("F2: tickets resolve in bounded time", limit, func() bool {
		if e.virtual() && now() >= due {
			e.unstall(b)
		}
		return resolved()
	})

	e.onDeliver(b, nil)
	e.unstall(b)
	return e.count(func(_ *sentFrame, d *destination) bool { return errors.Is(d.err, fabric.ErrTimeout) })
}

// onDeliver sets the function that a member calls with each batch of delivered frames.
func (e *env) onDeliver(id fabric.MemberID, f func(fabric.MemberID, []fabric.Frame)) {
	m := e.member(id)
	e.mu.Lock()
	defer e.mu.Unlock()
	m.onDeliver = f
}
