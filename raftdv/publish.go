package raftdv

import (
	"errors"

	"go.uber.org/zap"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/ordered"
)

// rowPublisher ensures that only one goroutine at a time publishes this member's row. driver.mu
// guards it.
type rowPublisher struct {
	active  bool          // some goroutine is the publisher
	handoff chan struct{} // makes runPublisher the publisher
}

// publish sends the row to those who wait for it, with mu held, which it lets go of while a port is called. Nobody
// is to wait for ports: who comes meanwhile leaves the row to whoever is at it. That may be
// raft's own goroutine, so it does what is there now, and publishRest the rest.
func (d *driver) publish(now ordered.Instant) {
	if d.rows.active || !d.engine.News() && d.engine.Rows() == 0 {
		return
	}
	d.rows.active = true
	d.publishNow(now)
	if d.engine.News() || d.engine.Rows() > 0 {
		d.rows.handoff <- struct{}{} // there is one right, and so there is room
	} else {
		d.rows.active = false
	}
}

// publishInBackground has publishRest publish what is for everybody: raft's own goroutine goes on. mu is held.
func (d *driver) publishInBackground() {
	if d.engine.News() && !d.rows.active {
		d.rows.active = true
		d.rows.handoff <- struct{}{}
	}
}

// publishNow publishes what waits now. It is called with mu held, and with the right to publish.
func (d *driver) publishNow(now ordered.Instant) {
	if d.engine.News() {
		d.mu.Unlock()
		signs := d.peers.contacts()
		d.mu.Lock()
		now = d.now()
		d.engine.Look(now, signs)
		d.take()
	}
	for i := range d.engine.Rows() {
		if i > 0 {
			now = d.now()
		}
		row, port, to, ok := d.engine.NextRow(now)
		if !ok {
			return
		}
		d.mu.Unlock()
		if err := d.ports.list[port].port.Publish(row, to); err != nil && !errors.Is(err, fabric.ErrClosed) {
			d.lg.Warn("row could not be published", zap.String("fabric", d.ports.list[port].name), zap.Error(err))
		}
		d.mu.Lock()
	}
}

// runPublisher publishes for as long as somebody waits for the row, when it is handed the right to.
func (d *driver) runPublisher() {
	for {
		select {
		case <-d.rows.handoff:
		case <-d.ctx.Done():
			return
		}
		d.mu.Lock()
		for d.engine.News() || d.engine.Rows() > 0 {
			d.publishNow(d.now())
		}
		d.rows.active = false
		d.rearm(d.now())
		d.mu.Unlock()
	}
}
