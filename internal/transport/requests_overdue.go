package transport

import (
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// requestCheckInterval is how often the engine is told of open HTTP requests. It is the time after
// which the arbiter considers a request overdue.
const requestCheckInterval = reach.SuspectAfter / 6

// openRequests counts the HTTP requests, such as lease renewals, that wait for one peer. The engine
// does not see them, but must probe a leader that falls silent while one is open. The requests share
// one timer and take no lock.
type openRequests struct {
	count   atomic.Int32
	watched atomic.Bool // a call of checkRequests is scheduled or running
}

// watchRequests schedules a call of checkRequests, unless there is one already.
func (d *driver) watchRequests(p *peer) {
	if p.open.watched.CompareAndSwap(false, true) {
		time.AfterFunc(requestCheckInterval, func() { d.checkRequests(p) })
	}
}

// checkRequests tells the engine if a request waits for p, and repeats that until none does.
func (d *driver) checkRequests(p *peer) {
	if p.ctx.Err() != nil {
		return
	}

	leads := true
	if p.open.count.Load() > 0 {
		d.input(func(e *engine.Engine, now endpoint.Instant) {
			leads = e.Awaiting(now, p.member, now.Mono-requestCheckInterval)
		})
	}

	// The count is read again, because a request may have begun while watched was still set.
	p.open.watched.Store(false)
	if leads && p.open.count.Load() > 0 {
		d.watchRequests(p)
	}
}
