package fabrictest

import (
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric"
)

var ticketCases = []testCase{
	{
		name:     "tickets/zero",
		contract: "for ticket 0, losses are reported but acks are not",
		fn:       ticketsZero,
	},
	{
		name:     "tickets/slow receiver",
		contract: "F2: a slow handler does not cause losses",
		fn:       ticketsSlow,
	},
	{
		name:     "tickets/dead receiver",
		contract: "F2: a ticket resolves in bounded time even if the receiver is dead",
		opt:      shortTicket,
		fn:       ticketsDead,
	},
	{
		name:     "tickets/stuck receiver",
		contract: "F2: a ticket resolves in bounded time even if the receiver is blocked in Deliver",
		opt:      shortTicket,
		fn:       ticketsStuck,
	},
	steadyCase,
	{
		name:     "tickets/loss",
		contract: "F1: every loss is reported, to the sender as a lost ticket and to the receiver as a gap",
		opt:      shortTicket,
		fn:       ticketsLoss,
	},
	{
		name:     "tickets/acks lost",
		contract: "F1: frames are delivered at most once even if acks are lost",
		opt:      shortTicket,
		fn:       ticketsAckLoss,
	},
	{
		name:     "tickets/short cuts",
		contract: "F1 and F2 hold across short interruptions",
		opt:      Options{TicketTimeout: 2 * time.Second},
		fn:       ticketsShortCuts,
	},
}

func ticketsZero(e *env) {
	a, b := e.pair()
	for range 50 {
		e.push(a, msg{to: one(b), lane: fabric.LaneAppend, size: 10, noTicket: true, prefix: noPrefix})
	}

	// This frame has a ticket, which gives resolveAll something to wait for.
	e.push(a, msg{to: one(b), lane: fabric.LaneAppend, size: 10, prefix: noPrefix})
	e.resolveAll()
	e.mustEventually("F1: frames without a ticket arrive", e.f.Timeout, func() bool {
		return e.count(func(_ *sentFrame, d *destination) bool { return d.delivered }) == 51
	})
}

func ticketsSlow(e *env) {
	a, b := e.pair()

	// Stall the receiver so that a backlog forms however slowly this goroutine runs.
	e.stall(b, a)
	for range 16 {
		e.push(a, msg{to: one(b), lane: fabric.LaneAppend, size: 4096, prefix: noPrefix})
	}
	e.unstall(b)

	if !e.virtual() {
		e.slowHandler(b, 300*time.Microsecond)
	}
	for range 134 {
		e.push(a, msg{to: one(b), lane: fabric.LaneAppend, size: 4096, prefix: noPrefix})
	}
	e.resolveAll()
}

// slowHandler makes each per-peer handler call of a member take at least d, which exposes
// concurrent calls.
func (e *env) slowHandler(id fabric.MemberID, d time.Duration) {
	m := e.member(id)
	e.mu.Lock()
	defer e.mu.Unlock()
	m.delay = func() {
		if e.f.Synctest {
			time.Sleep(d) // The clock of a bubble does not advance while a goroutine spins.
			return
		}
		for until := time.Now().Add(d); time.Now().Before(until); {
			runtime.Gosched()
		}
	}
}

func ticketsDead(e *env) {
	a, b, c := e.trio()
	for range 20 {
		e.push(a, msg{to: []fabric.MemberID{b, c}, lane: fabric.LaneAppend, size: 100, prefix: noPrefix})
	}

	e.kill(b)
	for range 40 {
		e.send(a, msg{to: one(b), lane: fabric.LaneAppend, size: 100, prefix: noPrefix})
		e.push(a, msg{to: one(c), lane: fabric.LaneAppend, size: 100, prefix: noPrefix})
	}
	e.resolveAll()

	if e.f.TolerateStalls {
		return // A stall makes any frame expire. memberUnaffected checks the rest with long timeouts.
	}
	if n := e.count(func(_ *sentFrame, d *destination) bool { return d.to == c && d.state == lost }); n > 0 {
		e.violate("F3: killing one destination caused the loss of %d frames to another", n)
	}
}

func ticketsStuck(e *env) {
	a, b, c := e.trio()
	e.stall(b, a)
	for range 20 {
		// Frames that the blocked member sends must be reported as acked or lost too.
		e.push(b, msg{to: one(c), lane: fabric.LaneAppend, size: 100, prefix: noPrefix})
	}

	e.faultsInjected = true
	e.fill(a, b, fabric.LaneAppend, 1024) // more than the receiver can buffer
	e.resolveAll()

	e.unstall(b)
	e.checkAccounted(a, b, fabric.LaneAppend)
	e.checkAccounted(b, c, fabric.LaneAppend)
}

func ticketsLoss(e *env) {
	a, b, c := e.trio()
	for _, lane := range allLanes {
		e.checkAccounted(a, b, lane) // The last frame is acked, so the link is up when it is cut.
	}
	e.resolveAll()

	e.cut(a, b)
	var during []*sentFrame
	for i := range 30 {
		frames, _ := e.send(a, msg{to: one(b), lane: fabric.Lane(i % fabric.Lanes), size: 100, prefix: noPrefix})
		during = append(during, frames...)
		e.push(a, msg{to: one(c), lane: fabric.LaneAppend, size: 100, prefix: noPrefix})
	}
	e.resolveAll()

	losses := 0
	for _, s := range during {
		switch e.stateOf(s, b) {
		case acked:
			e.violate("F2: frame %d to %s was acked through a cut link", s.id, b)
		case lost:
			losses++
		}
	}
	if losses == 0 {
		e.violate("F2: the case requires lost frames, but none was accepted and then lost on the cut link")
	}

	e.restoreLinks()
	for _, lane := range allLanes {
		e.checkAccounted(a, b, lane)
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	gaps := uint64(0)
	for l := range allLanes {
		gaps += e.members[b].peer(a).lanes[l].gapped
	}

	// Count all losses, because the first frame after the cut may also be lost while the link
	// recovers.
	if all, late := e.lossesLocked(a, b); int(gaps) != all-late {
		e.violateLocked("F1: %d tickets were lost and %d of those frames arrived late, but %d were reported missing",
			all, late, gaps)
	}
}

// lossesLocked returns the number of frames that were reported to the sender as lost, and how many
// of those were delivered anyway.
func (e *env) lossesLocked(from, to fabric.MemberID) (losses, late int) {
	for _, s := range e.sent {
		d := s.to(to)
		if s.from != from || d == nil || d.state != lost {
			continue
		}

		losses++
		if d.delivered {
			late++
		}
	}
	return losses, late
}

func ticketsAckLoss(e *env) {
	a, b := e.pair()
	e.push(a, msg{to: one(b), lane: fabric.LaneAppend, size: 100, prefix: noPrefix})
	e.resolveAll()

	// The acks are lost first briefly, and then for so long that the frames expire.
	for _, wait := range []time.Duration{5 * time.Millisecond, 2 * e.opt.TicketTimeout} {
		e.cut(b, a)
		for range 20 {
			e.send(a, msg{to: one(b), lane: fabric.LaneAppend, size: 100, prefix: noPrefix})
		}
		e.eventually(wait, func() bool { return e.count(e.pending) == 0 })
		e.restoreLinks()
	}
	e.checkAccounted(a, b, fabric.LaneAppend)
	e.checkAccounted(b, a, fabric.LaneAppend)
}

func ticketsShortCuts(e *env) {
	a, b := e.pair()
	for i := range 6 {
		for range 10 {
			e.send(a, msg{to: one(b), lane: fabric.LaneAppend, size: 1000, prefix: noPrefix})
		}

		if i%2 == 0 {
			e.cut(a, b)
		} else {
			e.cut(b, a)
		}
		for range 5 {
			e.send(a, msg{to: one(b), lane: fabric.LaneAppend, size: 1000, prefix: noPrefix})
			e.elapse(3 * time.Millisecond)
		}
		e.restoreLinks()
	}
	e.checkAccounted(a, b, fabric.LaneAppend)
}

var closeCases = []testCase{
	{
		name:     "close/under load",
		contract: "Close resolves outstanding tickets as lost with ErrClosed, and then makes no more handler calls",
		fn:       closeUnderLoad,
	},
	{
		name:     "close/afterwards",
		contract: "after Close, Send refuses the whole batch with ErrClosed, and calling Close again has no effect",
		fn:       closeAfterwards,
	},
	{
		name:     "close/receiver",
		contract: "after Close, no handler method is called even if peers keep sending",
		opt:      shortTicket,
		fn:       closeReceiver,
	},
	{
		name:     "close/waits",
		contract: "Close waits for running handler calls",
		opt:      shortTicket,
		fn:       closeWaits,
	},
	{
		name:     "close/leaks",
		contract: "a closed port leaks no goroutines",
		opt:      shortTicket,
		fn:       closeLeaks,
	},
}

func closeUnderLoad(e *env) {
	a, b, c := e.trio()
	e.faultsInjected = true
	e.stall(c, a) // keep some frames unacknowledged
	e.fill(a, c, fabric.LaneAppend, 1024)

	const sendsBeforeClose = 50
	var stop atomic.Bool
	loaded := make(chan struct{})
	signalLoaded := sync.OnceFunc(func() { close(loaded) })

	// Three senders load one lane each, and the fourth call closes the port. In virtual time they run
	// one after the other, so the senders have to stop by themselves.
	load := func(i int) {
		if i == 3 {
			<-loaded
			if e.virtual() {
				e.elapse(2 * time.Millisecond)
			}
			e.closePort(a)
			stop.Store(true)
			return
		}

		for n := range 100_000 {
			if n == sendsBeforeClose {
				signalLoaded()
			}
			if stop.Load() || (e.virtual() && n == sendsBeforeClose) {
				return
			}
			e.send(a, msg{to: []fabric.MemberID{b, c}, lane: fabric.Lane(i), size: 500, prefix: noPrefix, strand: i})
		}
	}

	e.each(4, load)
	e.checkResolvedAtClose(a)
}

// checkResolvedAtClose checks that a closed port has reported every frame as acked or lost, and
// that every loss wraps ErrClosed.
func (e *env) checkResolvedAtClose(id fabric.MemberID) {
	mine := func(s *sentFrame) bool { return s.from == id && !s.noTicket }
	if n := e.count(func(s *sentFrame, d *destination) bool { return mine(s) && d.state == offered }); n > 0 {
		e.violate("F2: %d tickets were not resolved when Close returned, "+
			"want every sent frame reported as acked or lost", n)
	}

	n := e.count(func(s *sentFrame, d *destination) bool {
		return mine(s) && d.state == lost && !errors.Is(d.err, fabric.ErrClosed)
	})
	if n > 0 {
		e.violate("F2: %d tickets outstanding at Close were lost with an error other than ErrClosed", n)
	}
}

func closeAfterwards(e *env) {
	a, b, c := e.trio()
	for range 20 {
		e.push(a, msg{to: one(b), lane: fabric.LaneAppend, size: 100, prefix: noPrefix})
	}

	p := e.port(a)
	e.closePort(a)
	e.checkResolvedAtClose(a)

	frames, err := e.send(a,
		msg{to: []fabric.MemberID{b, c}, lane: fabric.LaneAppend, size: 100, prefix: noPrefix},
		msg{to: one(c), lane: fabric.LaneControl, size: 1, prefix: noPrefix})
	if !errors.Is(err, fabric.ErrClosed) {
		e.violate("Send after Close: %v, want ErrClosed", err)
	}
	for _, s := range frames {
		for _, d := range s.dest {
			if d.state != refused || !errors.Is(d.err, fabric.ErrClosed) {
				e.violate("Send after Close: frame %d to %s is not refused with ErrClosed: %v", s.id, d.to, d.err)
			}
		}
	}

	if err := e.publish(a, 1, nil); !errors.Is(err, fabric.ErrClosed) {
		e.violate("Publish after Close: %v, want ErrClosed", err)
	}

	e.mustNotBlock("repeated Close", func() {
		e.each(4, func(int) {
			if err := p.Close(); err != nil {
				e.violate("repeated Close returned %v, want nil", err)
			}
		})
	})

	// These must not panic on a closed port.
	p.Capabilities()
	p.Now()
}

func (e *env) linkOf(id, peer fabric.MemberID) fabric.LinkState {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.members[id].peer(peer).link
}

func closeReceiver(e *env) {
	a, b := e.pair()
	if !e.virtual() {
		e.slowHandler(b, 3*time.Millisecond) // build up a backlog
	}

	for n := range 100 {
		e.send(a, msg{to: one(b), lane: fabric.LaneAppend, size: 2000, prefix: noPrefix})
		if n == 50 {
			e.publish(a, 1, one(b))
		}
	}

	// From here on, the member's handler reports every call as a violation.
	e.closePort(b)
	for v := uint64(2); v < 20; v++ {
		e.send(a, msg{to: one(b), lane: fabric.LaneControl, size: 20, prefix: noPrefix})
		e.publish(a, v, one(b))
		e.elapse(time.Millisecond)
	}
	e.resolveAll()
}

func closeWaits(e *env) {
	if e.virtual() {
		return // in virtual time, Close cannot overlap with a handler call
	}

	a, b := e.pair()
	e.faultsInjected = true
	e.stall(b, a)

	done := make(chan struct{})
	p := e.port(b)
	go func() {
		defer close(done)
		p.Close()
	}()

	returned := e.eventually(50*time.Millisecond, func() bool {
		select {
		case <-done:
			return true
		default:
			return false
		}
	})
	if returned {
		e.violate("Close returned while a handler call was running")
	}

	e.unstall(b)
	e.mustNotBlock("Close returns after the handler does", func() { <-done })
	e.member(b).markStopped()
}
