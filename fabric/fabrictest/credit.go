package fabrictest

import (
	"errors"
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
)

var creditCases = []testCase{
	{
		name: "credit/refused",
		contract: "F3: Send never blocks; it refuses a destination without credit immediately, " +
			"and no other destination",
		fn: creditRefused,
	},
	{
		name:     "credit/empty frames",
		contract: "F3: every queue is bounded, even if the frames are empty",
		fn:       creditEmpty,
	},
	{
		name:     "credit/large frames",
		contract: "F3: every queue is bounded in bytes",
		fn:       func(e *env) { e.fillAndRecover(fabric.LaneAppend, e.maxFrame()) },
	},
	{
		name:     "credit/dead receiver",
		contract: "F3: the queue for a dead receiver is bounded",
		opt:      shortTicket,
		fn:       creditDead,
	},
	{
		name:     "credit/one batch",
		contract: "F3: a single Send cannot exceed the queue limit",
		fn:       creditBatch,
	},
}

func creditRefused(e *env) {
	a, b, c := e.trio()
	e.stall(b, a)

	toBoth := msg{to: []fabric.MemberID{b, c}, lane: fabric.LaneAppend, size: 1024, prefix: 10}
	frames, err := e.sendWithoutCredit(a, b, toBoth)
	if !errors.Is(err, fabric.ErrNoCredit) {
		e.violate("F3: Send without credit: %v, want ErrNoCredit", err)
	}
	if got := e.stateOf(frames[0], b); got != refused {
		e.violate("F3: the destination without credit was not refused (state %d)", got)
	}
	if got := e.stateOf(frames[0], c); got == refused {
		e.violate("F3: a destination with credit was refused: %v", e.reasonOf(frames[0], c))
	}
	e.checkBounds()

	// Other destinations are unaffected.
	for i := range 50 {
		e.push(a, msg{to: one(c), lane: fabric.Lane(i % fabric.Lanes), size: 1024, prefix: noPrefix})
	}

	// Credit returns when the receiver continues.
	e.unstall(b)
	e.resolveAll()
	e.push(a, msg{to: []fabric.MemberID{b, c}, lane: fabric.LaneAppend, size: 1024, prefix: noPrefix})
}

// sendWithoutCredit fills the send queue to a stalled receiver and then sends m. It retries several
// times, because credit may return in between when frames move to the receiver's buffer or expire.
// That cannot go on forever, since a port's buffers are bounded.
func (e *env) sendWithoutCredit(from, full fabric.MemberID, m msg) (frames []*sentFrame, err error) {
	e.tb.Helper()
	const rounds = 10
	for range rounds {
		e.fill(from, full, m.lane, m.size)
		frames, err = e.send(from, m)
		if err != nil {
			break
		}
	}
	return frames, err
}

func creditEmpty(e *env) { e.fillAndRecover(fabric.LaneControl, 0) }

func (e *env) fillAndRecover(lane fabric.Lane, size int) {
	a, b := e.pair()
	e.stall(b, a)
	accepted := e.fill(a, b, lane, size)
	if accepted == 0 {
		e.violate("F3: an idle link has no credit")
	}
	e.checkBounds()

	// Credit must return, and keep returning.
	e.unstall(b)
	e.resolveAll()
	for range 3 {
		e.push(a, msg{to: one(b), lane: lane, size: size, prefix: noPrefix})
		e.resolveAll()
	}
}

// checkBounds checks that the queue sizes in the ports' statistics are within the configured limit.
func (e *env) checkBounds() {
	for _, id := range e.ids {
		for _, s := range e.stats(id) {
			for l, lane := range s.Lane {
				if lane.QueuedBytes > e.opt.QueueBytes || lane.CreditBytes < 0 {
					e.violate("F3: %s has queued %d bytes for %s in lane %v (credit %d), want at most %d",
						id, lane.QueuedBytes, s.Peer, fabric.Lane(l), lane.CreditBytes, e.opt.QueueBytes)
				}
			}
		}
	}
}

func creditDead(e *env) {
	a, b := e.pair()
	e.kill(b)
	if err := e.sendOversizedBatch(a, b); err == nil {
		e.violate("F3: a batch of four times the queue limit was accepted for a dead receiver")
	}
}

// sendOversizedBatch sends four times the queue limit in a single Send, so that no ack can free
// queue space in between.
func (e *env) sendOversizedBatch(from, to fabric.MemberID) (err error) {
	const size = 1024
	frame := msg{to: one(to), lane: fabric.LaneAppend, size: size, prefix: noPrefix}
	batch := slices.Repeat([]msg{frame}, 4*e.opt.QueueBytes/size)
	e.mustNotBlock("F3: Send never blocks", func() { _, err = e.send(from, batch...) })
	return err
}

func creditBatch(e *env) {
	a, b := e.pair()
	e.stall(b, a)
	if err := e.sendOversizedBatch(a, b); !errors.Is(err, fabric.ErrNoCredit) {
		e.violate("F3: Send of four times the queue limit = %v, want ErrNoCredit", err)
	}

	e.checkBounds()
	e.unstall(b)
}

var refusalCases = []testCase{
	{
		name:     "refused/too large",
		contract: "ErrTooLarge: the frame or row exceeds the port's capabilities",
		fn:       refusedTooLarge,
	},
	{
		name:     "refused/bad frame",
		contract: "ErrBadFrame: the frame is invalid for any port",
		fn:       refusedBad,
	},
	{
		name:     "refused/unknown peer",
		contract: "ErrUnknownPeer: the port has no such peer",
		fn:       refusedUnknown,
	},
}

func refusedTooLarge(e *env) {
	b := e.ids[1]
	largest := e.maxFrame()
	e.checkRefused(fabric.ErrTooLarge, map[string]fabric.Outgoing{
		"body":   {To: one(b), Lane: fabric.LaneBulk, Body: make([]byte, largest+1), Ticket: 1},
		"prefix": {To: one(b), Prefix: [][]byte{make([]byte, fabric.MaxPrefix+1)}, Ticket: 2},
		"prefix and body": {
			To:     one(b),
			Lane:   fabric.LaneBulk,
			Body:   make([]byte, largest),
			Prefix: [][]byte{{1}},
			Ticket: 3,
		},
	})
}

func refusedBad(e *env) {
	_, b, c := e.trio()
	e.checkRefused(fabric.ErrBadFrame, map[string]fabric.Outgoing{
		"no destination":    {Body: []byte{1}, Ticket: 1},
		"destination twice": {To: []fabric.MemberID{b, c, b}, Ticket: 2},
		"destination 0":     {To: []fabric.MemberID{b, 0}, Ticket: 3},
		"prefixes":          {To: []fabric.MemberID{b, c}, Prefix: [][]byte{{1}}, Ticket: 4},
		"lane":              {To: one(b), Lane: fabric.Lanes, Ticket: 5},
		"class":             {To: one(b), Class: fabric.ClassSafe + 1, Ticket: 6},
		"reserved kind":     {To: one(b), Kind: fabric.KindAck, Ticket: 7},
		"void with count 2": {To: one(b), Kind: fabric.KindVoid, Body: []byte{2, 0, 0, 0, 0, 0, 0, 0}, Ticket: 8},
	})
}

func refusedUnknown(e *env) {
	a, b := e.pair()
	e.checkRefused(fabric.ErrUnknownPeer, map[string]fabric.Outgoing{
		"nobody": {To: one(0xdead), Body: []byte{1}, Ticket: 1},
	})

	frames, err := e.send(a, msg{to: []fabric.MemberID{0xdead, b}, lane: fabric.LaneAppend, size: 10, prefix: 3})
	if !errors.Is(err, fabric.ErrUnknownPeer) || e.stateOf(frames[0], b) == refused {
		e.violate("F3: Send to one unknown and one known destination = %v, want only the unknown one refused", err)
	}
}

// checkRefused sends each bad frame between two valid ones and checks that only the bad frame is
// refused, with the error want.
func (e *env) checkRefused(want error, bad map[string]fabric.Outgoing) {
	a, b := e.pair()
	for what, o := range bad {
		// The bad frame is not recorded, so the handlers report it if it is delivered or resolved.
		good := e.recordFrames(a, []msg{
			{to: one(b), size: 5, prefix: noPrefix},
			{to: one(b), size: 6, prefix: noPrefix},
		})
		err := e.port(a).Send([]fabric.Outgoing{good[0].outgoing(), o, good[1].outgoing()})

		var se *fabric.SendError
		if !errors.As(err, &se) || len(se.Refused) == 0 {
			e.violate("%s: Send returned %v, want a refusal with %v", what, err, want)
			continue
		}

		for _, r := range se.Refused {
			if r.Index != 1 || r.Ticket != o.Ticket || !errors.Is(r.Err, want) {
				e.violate("%s: got refusal of frame %d, ticket %d: %v; want frame 1, ticket %d: %v",
					what, r.Index, r.Ticket, r.Err, o.Ticket, want)
			}
		}
		if text := fmt.Sprint(err); len(text) > 4096 {
			e.violate("%s: the error message is too long: %d bytes", what, len(text))
		}
	}
	e.resolveAll()
}
