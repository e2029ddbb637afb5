package transport

import (
	"errors"
	"log/slog"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/ordered"
)

// rowPublisher ensures that only one goroutine at a time publishes this member's row, the small
// state record that it broadcasts to its peers. driver.mu guards it.
type rowPublisher struct {
	active  bool          // some goroutine is currently publishing
	handoff chan struct{} // asks runPublisher to take over the publishing
}

// publish sends this member's state record (its row) to the peers that are waiting for it. The
// caller must hold mu, which publish releases while it calls a port. If another goroutine is
// already publishing, publish returns immediately and leaves the work to that goroutine. The caller
// may be raft's goroutine, so publish sends only the updates that are due now and hands any further
// work to runPublisher.
func (d *driver) publish(now ordered.Instant) {
	if d.rows.active || !d.engine.Outbox.HasBroadcast() && d.engine.Outbox.Rows() == 0 {
		return
	}
	d.rows.active = true
	d.publishNow(now)
	if d.engine.Outbox.HasBroadcast() || d.engine.Outbox.Rows() > 0 {
		d.rows.handoff <- struct{}{} // This cannot block, because there is only one publisher.
	} else {
		d.rows.active = false
	}
}

// publishInBackground asks the runPublisher goroutine to broadcast this member's state record (its
// row), if a broadcast to all peers is due. This keeps raft's goroutine from waiting for the
// network. The caller must hold mu.
func (d *driver) publishInBackground() {
	if d.engine.Outbox.HasBroadcast() && !d.rows.active {
		d.rows.active = true
		d.rows.handoff <- struct{}{}
	}
}

// publishNow sends this member's row (its state record) to the peers that are due to receive it.
// The caller must hold mu and be the one goroutine that is currently publishing.
func (d *driver) publishNow(now ordered.Instant) {
	if d.engine.Outbox.HasBroadcast() {
		d.mu.Unlock()
		signs := d.peers.contacts()
		d.mu.Lock()
		now = d.now()
		d.engine.Observe(now, signs)
		d.take()
	}
	for i := range d.engine.Outbox.Rows() {
		if i > 0 {
			now = d.now()
		}
		row, port, to, ok := d.engine.NextRow(now)
		if !ok {
			return
		}
		d.mu.Unlock()
		if err := d.ports.list[port].Port.Publish(row, to); err != nil && !errors.Is(err, fabric.ErrClosed) {
			d.lg.Warn("failed to broadcast this member's state to its peers", slog.String("fabric", d.ports.list[port].Name), slog.Any("error", err))
		}
		d.mu.Lock()
	}
}

// runPublisher takes over the publishing of this member's row (its state record) whenever another
// goroutine signals handoff, and continues until no peer is due to receive the row.
func (d *driver) runPublisher() {
	for {
		select {
		case <-d.rows.handoff:
		case <-d.ctx.Done():
			return
		}
		d.mu.Lock()
		for d.engine.Outbox.HasBroadcast() || d.engine.Outbox.Rows() > 0 {
			d.publishNow(d.now())
		}
		d.rows.active = false
		d.rearm(d.now())
		d.mu.Unlock()
	}
}
