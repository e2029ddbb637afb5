package onesided

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
)

// timerGranularity is the minimum time between two runs of the timers.
const timerGranularity = 20 * time.Microsecond

// timerLoop is the goroutine that runs a port's timers. It never calls the handler itself, and
// instead wakes a reader goroutine to do so.
type timerLoop struct {
	port  *Port
	timer *time.Timer
	// at is the deadline for which the timer is set. Writers hold armMu.
	at    atomic.Int64
	armMu sync.Mutex
	// watching is true while the loop checks for a blocked handler call every StuckAfter.
	watching atomic.Bool
	lastSeen uint64 // number of handler calls at the previous check; used only by the loop's goroutine
}

func (p *timerLoop) init(port *Port) {
	p.port = port
	p.timer = time.NewTimer(time.Hour)
	p.at.Store(int64(never))
}

// arm ensures that the timers run no later than t.
func (p *timerLoop) arm(t time.Duration) {
	// Every Send calls arm, and the timer is usually set already, so check without the lock first.
	if int64(t) >= p.at.Load() {
		return
	}

	p.armMu.Lock()
	defer p.armMu.Unlock()
	if int64(t) < p.at.Load() {
		p.at.Store(int64(t))
		p.timer.Reset(max(t-p.port.now(), 0))
	}
}

// watch starts checking for blocked handler calls, beginning with the call that d is about to make.
func (p *timerLoop) watch(d *deliverer) {
	if !p.watching.Load() {
		now := p.port.now()
		d.markSeen(now)
		p.watching.Store(true)
		p.arm(now + p.port.cfg.StuckAfter)
	}
}

func (p *timerLoop) run() {
	defer p.timer.Stop()
	for chans.AwaitUnless(p.port.done, p.timer.C) {
		if int64(p.port.now()) >= p.at.Load() {
			p.tick()
		}
	}
}

// tick runs the timers of all peers.
func (p *timerLoop) tick() {
	// Clear the deadline first, so that a concurrent arm is not lost.
	p.armMu.Lock()
	p.at.Store(int64(never))
	p.armMu.Unlock()

	next := p.checkReader()
	for _, pe := range p.port.peers.Load().known {
		next = min(next, pe.tick(p.port.now()))
	}
	p.arm(max(next, p.port.now()+timerGranularity))
}

// checkReader replaces the reader if it is blocked in a handler call. It returns the time of the
// next check.
func (p *timerLoop) checkReader() time.Duration {
	if !p.watching.Load() {
		return never
	}

	d := p.port.reader.Load().d
	now := p.port.now()
	d.markSeen(now)
	since := time.Duration(d.since.Load())
	seen := d.calls.Load()
	from := now

	switch {
	case since > 0 && now-since >= p.port.cfg.StuckAfter:
		p.port.replaceReader()
	case since > 0:
		from = since
	case since == 0 && seen == p.lastSeen:
		// There was no call since the last check, so stop watching. Then look again, because a call
		// that began just now has found watching still set and has not armed the timer.
		p.watching.Store(false)
		if d.since.Load() == 0 {
			return never
		}
		p.watching.Store(true)
	}

	p.lastSeen = seen
	return from + p.port.cfg.StuckAfter
}
