package udp

import (
	"encoding/binary"
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// deliverBatch is the maximum number of frames in one call to Handler.Deliver.
const deliverBatch = 64

// A deliverer holds the buffers that one goroutine needs to call the handler. Only the goroutine
// that set peer.delivering may deliver events for that peer.
type deliverer struct {
	ev     events
	frames []fabric.Frame
}

func newDeliverer() *deliverer {
	return &deliverer{frames: make([]fabric.Frame, deliverBatch)}
}

// run delivers all pending events of pe. The caller must have set pe.delivering.
func (d *deliverer) run(pe *peer) {
	if d.collect(pe, nil) {
		d.deliverAll(pe) // Once this call returns, another goroutine may be delivering for pe.
	}
}

// collect fetches the next events of pe and reports whether there are any. The argument failed is
// the error from parsing the previous events. If it is not nil, collect first aborts the session.
func (d *deliverer) collect(pe *peer, failed error) bool {
	d.ev.reset()
	pe.mu.Lock()
	defer pe.mu.Unlock()

	now := pe.port.now()
	if failed != nil {
		for _, l := range pe.retired {
			l.abort(now, failed, &d.ev)
		}
		if pe.link != nil {
			pe.link.abort(now, failed, &d.ev)
		}
	}

	// Releasing the delivered events frees credit, which the peer may be waiting for.
	more := pe.nextEvents(now, &d.ev)
	pe.transmit(inlineRounds, false)

	// The caller is about to stop delivering, so another goroutine must report the lost frames.
	if !more && len(d.ev.resolved) > 0 {
		pe.notifyAsync(&d.ev)
	}
	return more
}

// deliverAll passes the collected events to the handler, and keeps collecting and delivering until
// no events are left.
func (d *deliverer) deliverAll(pe *peer) {
	for {
		// Report acknowledged and lost frames first, so that a slow Deliver call cannot delay those
		// reports.
		pe.resolve(d.ev.resolved)
		failed := d.dispatch(pe)
		if !d.collect(pe, failed) {
			return
		}
	}
}

// dispatch calls the handler for each collected event, in order.
func (d *deliverer) dispatch(pe *peer) error {
	h := pe.port.handler
	body := pe.port.cfg.MaxFrame

	// Consecutive frames, even of different events, gather in d.frames[:n] for one Deliver call.
	n := 0
	flush := func() {
		if n > 0 {
			h.Deliver(pe.id, d.frames[:n])
			n = 0
		}
	}

	for i := range d.ev.list {
		e := &d.ev.list[i]
		for e.kind == eventFrames && e.count > 0 {
			k, err := e.parse(d.frames[n:], body)
			for j := n; j < n+k && err == nil; j++ {
				err = d.checkKind(&d.frames[j])
			}
			if err != nil {
				flush()
				return err
			}

			n = d.replaceVoids(pe, n, n+k)
			if n == len(d.frames) {
				flush()
			}
		}

		// Any other event must follow the frames that preceded it.
		switch e.kind {
		case eventFrames:
			continue
		case eventGap:
			flush()
			h.Gap(pe.id, e.gap)
		case eventRow:
			flush()
			row, err := fabric.ParseRow(e.data)
			if err != nil {
				return err
			}
			h.Row(pe.id, row)
		case eventLink:
			flush()
			h.Link(pe.id, e.state)
		}
	}
	flush()
	return nil
}

// checkKind rejects the frames that Send would not have accepted.
func (d *deliverer) checkKind(f *fabric.Frame) error {
	badVoid := f.Kind == fabric.KindVoid && (len(f.Body) != 8 || binary.LittleEndian.Uint64(f.Body) != 1)
	if !f.Kind.Sendable() || badVoid {
		return fmt.Errorf("frame %d of the %v lane has invalid kind %d or body length %d",
			f.Link, f.Lane, f.Kind, len(f.Body))
	}
	return nil
}

// replaceVoids reports each KindVoid frame in d.frames[from:to] to the handler as a gap, after
// delivering the frames that precede it. It returns the number of frames that remain to be
// delivered at the start of d.frames.
func (d *deliverer) replaceVoids(pe *peer, from, to int) int {
	for i := from; i < to; i++ {
		f := &d.frames[i]
		if f.Kind != fabric.KindVoid {
			continue
		}

		if i > 0 {
			pe.port.handler.Deliver(pe.id, d.frames[:i])
		}
		pe.port.handler.Gap(pe.id, fabric.Gap{Lane: f.Lane, First: f.Link, Count: 1})

		// Move the remaining frames to the front, and search again from there.
		copy(d.frames, d.frames[i+1:to])
		to -= i + 1
		i = -1
	}
	return to
}
