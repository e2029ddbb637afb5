package udp

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/base/timing"
	"github.com/raftdv/dv/internal/base/tokenbucket"
)

// pumpRounds is the number of batches that the pump transmits to one peer before it serves the next
// peer.
const pumpRounds = 8

// minTickInterval is the minimum time between two runs of the timers. It prevents a busy loop when
// a deadline has passed but another goroutine is still sending.
const minTickInterval = 20 * time.Microsecond

// The pump is the goroutine that runs the timers of all links and transmits the data that other
// goroutines queued. It never calls the handler.
type pump struct {
	port  *Port
	wake  chan struct{}
	timer *time.Timer
	// at is the time that the timer is set for. fixed is the earliest deadline that cannot be canceled
	// (see arm). postponed is the tokenbucket.State of timing.Postponements. Writers of all three must
	// hold armMu.
	at               atomic.Int64
	armMu            sync.Mutex
	fixed            atomic.Int64
	postponed        atomic.Int64
	testHookPostpone func() // called in the middle of postpone

	mu   sync.Mutex
	list []*peer // peers with data to send; guarded by mu

	spare []*peer // used only by the pump goroutine
	ev    events
}

func (p *pump) init(port *Port) {
	p.port = port
	p.wake = make(chan struct{}, 1)
	p.timer = time.NewTimer(time.Hour)
	p.at.Store(farFuture)
	p.fixed.Store(farFuture)
}

// queue asks the pump to transmit the pending data of pe. pe.mu must be held.
func (p *pump) queue(pe *peer) {
	if pe.queued {
		return
	}
	pe.queued = true

	p.mu.Lock()
	p.list = append(p.list, pe)
	first := len(p.list) == 1
	p.mu.Unlock()

	// If the list was not empty, the pump has already been woken.
	if first {
		chans.Signal(p.wake)
	}
}

// arm makes the timer fire no later than t, regardless of the peers' deadlines.
func (p *pump) arm(t int64) {
	p.armMu.Lock()
	defer p.armMu.Unlock()
	p.fixed.Store(min(p.fixed.Load(), t))
	p.set(t)
}

// set moves the timer to t unless it already fires earlier. p.armMu must be held.
func (p *pump) set(t int64) {
	if t < p.at.Load() {
		p.at.Store(t)
		p.timer.Reset(time.Duration(max(t-p.port.now(), 0)))
	}
}

// setDeadline records t as the deadline of pe and adjusts the timer. pe.mu must be held.
func (p *pump) setDeadline(pe *peer, t, now int64) {
	pe.deadline.Store(t)
	p.follow(t, now)
}

// follow adjusts the timer after one of the deadlines that earliest reads has changed to t. The
// caller must have stored the deadline already, because postpone and tick rely on that order. now may
// be out of date.
func (p *pump) follow(t, now int64) {
	switch at := p.at.Load(); {
	case t < at:
		p.armMu.Lock()
		p.set(t)
		p.armMu.Unlock()
	case at > now && p.mayPostpone(now) && p.earliest() > at:
		p.postpone(now)
	}
}

func (p *pump) mayPostpone(now int64) bool {
	return time.Duration(now) >= timing.Postponements.Next(tokenbucket.State(p.postponed.Load()))
}

// postpone moves the timer to the earliest remaining deadline.
func (p *pump) postpone(now int64) {
	p.armMu.Lock()
	defer p.armMu.Unlock()

	at := p.at.Load()
	t := p.earliest()
	if at <= now || t <= at {
		return // The timer has fired or is already correct.
	}
	p.postponed.Store(int64(timing.Postponements.Take(tokenbucket.State(p.postponed.Load()), time.Duration(now))))

	// Store the new time before rereading the deadlines. A concurrent follow then either sees
	// the new time or has its deadline seen below.
	p.at.Store(t)
	if p.testHookPostpone != nil {
		p.testHookPostpone()
	}
	t = min(t, p.earliest())
	p.at.Store(t)
	p.timer.Reset(time.Duration(max(t-p.port.now(), 0)))
}

// earliest returns the earliest of all deadlines.
func (p *pump) earliest() int64 {
	t := min(p.fixed.Load(), p.port.reader.Load().checkAt.Load())
	for _, pe := range p.port.peers.Load().list {
		t = min(t, pe.deadline.Load())
	}
	return t
}

// These factors set how soon the timer checks whether the reader goroutine is blocked in a handler
// call. The check runs callWatchFactor times stuckAfter after a call begins, or rowWatchFactor
// times stuckAfter if the call only delivers a peer's row. The factors are large because a busy port
// cannot cancel each check, which then costs a goroutine wake-up. The port also makes the check, without
// a wake-up, whenever it sends (see pollReader).
const (
	callWatchFactor = 4
	rowWatchFactor  = 20
)

// watch schedules a check of whether the handler call that r begins now has blocked. row is true if
// the call only delivers a peer's row.
func (p *pump) watch(r *reader, now int64, row bool) {
	patience := int64(callWatchFactor)
	if row {
		patience = rowWatchFactor
	}

	t := now + patience*int64(p.port.cfg.stuckAfter)
	r.callStart.Store(now)
	r.checkAt.Store(t)
	if t < p.at.Load() {
		p.follow(t, now)
	}
}

// unwatch cancels the check, because the call that began at the given time has returned.
func (p *pump) unwatch(r *reader, began int64) {
	r.callStart.Store(0)
	r.checkAt.Store(farFuture)
	p.follow(farFuture, began)
}

func (p *pump) run() {
	defer p.timer.Stop()
	for {
		select {
		case <-p.wake:
		case <-p.timer.C:
		case <-p.port.done:
			return
		}

		for p.send() {
			// A peer with more data than fits in pumpRounds batches has queued itself again.
		}
		p.pollReader(p.port.now())
		if p.port.now() >= p.at.Load() {
			p.tick()
		}
	}
}

// send transmits to each queued peer and reports whether any peer was queued.
func (p *pump) send() bool {
	p.mu.Lock()
	p.list, p.spare = p.spare[:0], p.list
	p.mu.Unlock()

	for _, pe := range p.spare {
		pe.mu.Lock()
		pe.queued = false
		pe.transmit(pumpRounds, true)
		pe.mu.Unlock()
	}
	return len(p.spare) > 0
}

// tick checks the reader, runs the expired timers of all peers, and sets the timer again.
func (p *pump) tick() {
	// Clear the timer first, so that a deadline that is set during the tick arms it again.
	p.armMu.Lock()
	p.at.Store(farFuture)
	p.fixed.Store(farFuture)
	p.armMu.Unlock()

	if look := p.checkReader(); look != farFuture {
		p.arm(look)
	}

	next := int64(farFuture)
	for _, pe := range p.port.peers.Load().list {
		p.ev.reset()
		pe.mu.Lock()
		t := pe.tick(p.port.now(), &p.ev)
		pe.deadline.Store(t)
		pe.mu.Unlock()
		next = min(next, t)
	}

	p.armMu.Lock()
	defer p.armMu.Unlock()
	p.set(max(next, p.port.now()+int64(minTickInterval)))
}

// pollReader triggers an immediate check if the reader goroutine has been in a handler call for
// longer than stuckAfter. It is cheap, so goroutines that are already running call it, which saves
// a timer wake-up.
func (p *pump) pollReader(now int64) {
	since := p.port.reader.Load().callStart.Load()
	if since != 0 && now-since >= int64(p.port.cfg.stuckAfter) {
		p.arm(now)
	}
}

// checkReader replaces the reader if it is blocked in a handler call, and returns the time of the
// next check.
func (p *pump) checkReader() int64 {
	since := p.port.reader.Load().callStart.Load()
	if since == 0 {
		return farFuture // A handler call that begins after this point schedules its own check.
	}

	after := int64(p.port.cfg.stuckAfter)
	if p.port.now()-since < after {
		return since + after
	}
	p.port.replaceReader()
	return p.port.now() + after
}

var _ fabric.Port = (*Port)(nil)
