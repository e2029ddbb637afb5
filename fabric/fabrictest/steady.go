package fabrictest

import (
	"errors"
	"time"

	"github.com/raftdv/dv/fabric"
)

const (
	// steadyFrame is small enough for a receiver to take in many before it gives an ack.
	steadyFrame = 4000
	// steadyTries: on a busy machine it may be the machine where nothing moves for a short
	// timeout. Then a longer one decides.
	steadyTries, steadyTimeoutFactor = 3, 4
	// steadyFillDivisor is the part of the timeout in which a receiver's port takes in all that it
	// has room for.
	steadyFillDivisor = 8
)

var steadyCase = testCase{
	name:     "tickets/steady receiver",
	contract: "F2: a frame is given up when nothing of its lane was acknowledged for the ticket timeout, however long it has waited",
	opt:      Options{TicketTimeout: 300 * time.Millisecond, QueueBytes: 1 << 20},
	fn:       ticketsSteady,
}

func ticketsSteady(e *env) {
	for try := 1; e.steady() > 0; try++ {
		if try == steadyTries {
			e.violate("F2: tickets were lost while their receiver took in frames all the time (%s)", e.lossReasons())
			return
		}
		longer := e.opt
		longer.TicketTimeout *= steadyTimeoutFactor
		e = newEnv(e.tb, e.f, &testCase{opt: longer, members: len(e.ids)})
	}
}

// steady has a receiver take frames in one by one, so slowly that the last of a full queue
// waits for longer than the ticket timeout, and returns how many were given up. (A port that
// accepts no more than its receiver has room for keeps none waiting.)
func (e *env) steady() (losses int) {
	a, b, timeout := e.ids[0], e.ids[1], e.port(e.ids[0]).Capabilities().TicketTimeout
	resolved := func() bool { return e.count(e.pending) == 0 }
	e.faultsInjected = true
	e.stall(b, a)
	e.fill(a, b, fabric.LaneAppend, steadyFrame)
	if e.eventually(timeout/steadyFillDivisor, resolved) { // the receiver's side had room for them
		e.fill(a, b, fabric.LaneAppend, steadyFrame)
	}
	each := 2 * timeout / time.Duration(e.opt.QueueBytes/steadyFrame)
	now := func() time.Duration { return time.Duration(e.port(a).Now().Nanos) }
	due := now()
	e.onDeliver(b, func(_ fabric.MemberID, frames []fabric.Frame) {
		d := time.Duration(len(frames)) * each
		if e.c.Advance == nil {
			time.Sleep(d)
			return
		}
		due = now() + d
		e.stall(b)
	})
	if e.c.Advance == nil {
		e.unstall(b)
	}
	e.mustEventually("F2: tickets resolve in bounded time", fabric.MaxTimeoutFactor*timeout, func() bool {
		if e.c.Advance != nil && now() >= due {
			e.unstall(b)
		}
		return resolved()
	})
	e.onDeliver(b, nil)
	e.unstall(b)
	return e.count(func(_ *sentFrame, d *destination) bool { return errors.Is(d.err, fabric.ErrTimeout) })
}

// onDeliver sets what a member does with the frames that it is handed.
func (e *env) onDeliver(id fabric.MemberID, f func(fabric.MemberID, []fabric.Frame)) {
	m := e.member(id)
	e.mu.Lock()
	defer e.mu.Unlock()
	m.onDeliver = f
}
