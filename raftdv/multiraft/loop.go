package multiraft

import (
	"log/slog"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/base/timing"
	core "github.com/raftdv/dv/internal/core/multiraft"
)

// A call is a function that runs on the loop's goroutine.
type call struct {
	f func(c *core.Core, now time.Duration) error
	// done receives the result. It is nil if no goroutine waits for the result.
	done chan error
}

func newCall() any { return &call{done: make(chan error, 1)} }

// do runs f on the loop's goroutine and returns its result, or that of Err. The loop never waits for
// the program or the network, so do may be called from any other goroutine.
func (h *Host) do(f func(c *core.Core, now time.Duration) error) error {
	c := h.calls.Get().(*call)
	c.f = f

	// The loop runs every call that the inbox has accepted, even while it stops.
	var err error
	if queued := h.inbox.add(event{kind: eventCall, call: c}); queued {
		err = <-c.done
	} else {
		err = h.Err()
	}

	c.f = nil
	h.calls.Put(c)
	return err
}

// clockOrigin returns the start of the core's clock, which is a multiple of the heartbeat interval on
// the wall clock. The heartbeats of hosts with synchronized clocks thus coincide, which saves CPU
// time. Only the ceiling of terms also depends on the wall clock.
func clockOrigin(heartbeat time.Duration) time.Time {
	now := time.Now()
	phase := now.Sub(now.Truncate(heartbeat))

	// Unlike Truncate, Add keeps the monotonic reading.
	return now.Add(-phase)
}

func (h *Host) now() time.Duration { return time.Since(h.started) }

// run is the loop. It owns the core until the inbox is closed.
func (h *Host) run() {
	defer close(h.done)
	alarm := timing.NewAlarm(h.started)
	defer alarm.Stop()

	var r round
	for {
		select {
		case <-h.inbox.wake:
		case <-alarm.C:
			alarm.Fired()
		}

		// Frames are handled before timers, so that a peer is not suspected because this loop was
		// late.
		now := h.now()
		closed := h.inbox.take(&r)
		h.handle(now, &r)
		r.reset()
		if closed {
			h.finish()
			return
		}
		if now >= h.core.Deadline() {
			h.core.Tick(now)
		}

		// A round can take long, so the clock is read again.
		now = h.now()
		h.emit(now)
		h.logSlowDisk()
		alarm.Set(h.core.Deadline(), now)
	}
}

// logSlowDisk logs a change of the core's verdict on the disk.
func (h *Host) logSlowDisk() {
	if h.core.SlowDisk() == h.slowDisk {
		return
	}

	h.slowDisk = !h.slowDisk
	if h.slowDisk {
		h.lg.Warn("giving up leadership, because this host stores batches much more slowly than another: check its disk")
	} else {
		h.lg.Info("accepting leadership again, because the disk has recovered")
	}
}

// handle passes the events of a round to the core.
func (h *Host) handle(now time.Duration, r *round) {
	bodies := r.bodies
	for i := range r.events {
		switch e := &r.events[i]; e.kind {
		case eventFrame:
			if err := h.core.Receive(now, e.peer, bodies[0]); err != nil {
				h.network.reject(e.peer, err)
			}
			bodies = bodies[1:]
		case eventAcked, eventLost:
			h.core.Settled(now, e.peer, e.ticket, e.kind == eventAcked)
		case eventExited:
			h.core.PeerExited(now, e.peer)
		case eventAdvance:
			h.core.Advance(now)
		case eventCall:
			err := e.call.f(h.core, now)
			if e.call.done != nil {
				e.call.done <- err
			}
		}
	}
}

// emit passes the core's output to the program and to the network.
func (h *Host) emit(now time.Duration) {
	rds := h.core.Ready(now)
	h.snapshots.settle(h.core, rds)
	if len(rds) > 0 {
		h.deliver(rds)
	}

	for _, f := range h.core.Frames(now) {
		h.network.send(f)
	}
	for _, t := range h.core.Snapshots() {
		h.startTransfer(t)
	}
}

// deliver passes the core's Readys to the program, as one batch.
func (h *Host) deliver(rds []core.Ready) {
	batch := make([]Ready, len(rds))
	lossChanged := false
	for i := range rds {
		rd := &rds[i]
		batch[i] = Ready{
			Group:          GroupID(rd.Group),
			Ready:          rd.Ready,
			Err:            rd.Err,
			Removed:        rd.Removed,
			SnapshotNeeded: rd.SnapshotNeeded,
			UnknownFrom:    rd.UnknownFrom,
		}
		if rd.Err != nil {
			h.failureLog.Error("stopped a replica", slog.Any("error", rd.Err))
			h.loads.Delete(batch[i].Group) // Propose then waits for the core's error.
		}
		if rd.Loss.Index != 0 && h.losses.set(batch[i].Group, rd.Loss) {
			lossChanged = true
		}
	}

	if !lossChanged {
		h.sendBatch(batch)
		return
	}

	// The program may exit as soon as it sees the error. The loop goes on sending heartbeats meanwhile.
	h.saving.Go(func() {
		h.saveLosses()
		h.sendBatch(batch)
	})
}

func (h *Host) sendBatch(batch []Ready) {
	h.batchMu.Lock()
	defer h.batchMu.Unlock()
	h.outstanding = true
	h.readyC <- batch // This cannot block, because the previous batch has been advanced.
}

// finish withdraws a batch that the program has not received, and closes the Ready channel.
func (h *Host) finish() {
	h.final = h.core.Stats()

	h.saving.Wait()
	h.saveLosses() // An earlier attempt may have failed.
	h.losses.close()

	h.batchMu.Lock()
	defer h.batchMu.Unlock()
	chans.Drain(h.readyC)
	close(h.readyC)
}
