package onesided

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric"
)

const (
	// deliverBatch is the maximum number of frames in one Deliver call.
	deliverBatch = 64
	// deliverBytes is a soft limit on the bytes in one Deliver call. A fragmented frame may be
	// larger and is delivered on its own.
	deliverBytes = 128 << 10
)

// deliverer holds the buffers with which one goroutine calls the handler, for one peer at a time.
// It copies slots into buf and parses the copies.
type deliverer struct {
	settled []fabric.Resolution
	buf     []byte
	frames  [deliverBatch]fabric.Frame
	n       int  // number of entries of frames in use
	drain   bool // true while delivering the leftover frames of a session that has ended
	// since is when the timer loop first observed the running handler call, or 0 if no call is
	// running. Having the timer loop set it keeps clock reads off the delivery path.
	since atomic.Int64
	calls atomic.Uint64
}

// unseen is the value of deliverer.since for a call that the timer loop has not observed yet.
const unseen = -1

// markSeen records now as the start of the running handler call, unless a start was already
// recorded.
func (d *deliverer) markSeen(now time.Duration) {
	d.since.CompareAndSwap(unseen, int64(max(now, 1)))
}

func newDeliverer(slot int) *deliverer {
	return &deliverer{buf: make([]byte, 0, deliverBytes+slot)}
}

// serve reports to the handler which frames sent to one peer were acknowledged or lost, and then
// delivers the next batch of events from that peer. It reports whether there was any work.
func (d *deliverer) serve(pe *peer) bool {
	pe.mu.Lock()
	clear(d.settled)
	d.settled = pe.settle(d.settled[:0])
	turn := pe.claim()
	pe.mu.Unlock()
	if len(d.settled) == 0 && !turn {
		return false
	}

	// The handler runs on this goroutine. If it blocks, the timer loop starts another reader.
	d.calls.Add(1)
	d.since.Store(unseen)
	pe.port.timers.watch(d)

	// Report acknowledged and lost frames first, so that a slow Deliver call cannot delay those
	// reports (rule F2).
	if len(d.settled) > 0 {
		pe.port.handler.Resolve(d.settled)
	}
	if turn {
		d.turn(pe)
		pe.mu.Lock()
		pe.busy = false
		pe.mu.Unlock()
	}
	d.since.Store(0)
	return true
}

// turn reports the next events for a peer to the handler. The remaining frames and rows of the
// session that was last reported as up come first, then the end of that session, and then the start
// of its successor. The caller must have set pe.busy.
func (d *deliverer) turn(pe *peer) {
	// Keep the memory of a new session mapped, even if the session ends once the lock is released.
	pe.mu.Lock()
	now := pe.sess
	if now != nil && now != pe.announced {
		now.retain()
	}
	pe.mu.Unlock()

	if s := pe.announced; s != nil {
		// If s is no longer the current session, s.drain and s.downReason can be read without the
		// lock, because peer.end set them before pe.sess was read above.
		if s == now || (s.drain && s.left > 0) {
			d.drain = s != now
			worked, err := d.deliverNext(pe, s)
			if err != nil {
				pe.fail(s, err)
				s.left = 0
			}
			if worked || s == now {
				if now != nil && now != s {
					now.release() // the next call of turn takes a new reference
				}
				return
			}
		}

		// The session has ended, and has nothing more to deliver.
		pe.announced = nil
		pe.port.handler.Link(pe.id, fabric.LinkState{Incarnation: s.incarnation, Err: s.downReason})
		s.release()
	}

	if now != nil {
		pe.announced = now
		d.open(pe, now)
	}
}

// open announces a new session to the handler, followed by gaps for any frames that were lost since
// the previous session.
func (d *deliverer) open(pe *peer, s *session) {
	// Each incarnation of the peer numbers its frames from 1.
	if s.incarnation != pe.recvInc || pe.recv[0] == 0 {
		pe.recvInc = s.incarnation
		pe.hasRow = false
		for i := range pe.recv {
			pe.recv[i] = 1
		}
	}

	pe.port.handler.Link(pe.id, fabric.LinkState{Up: true, Incarnation: s.incarnation})
	for i, start := range s.start {
		if start < pe.recv[i] {
			pe.fail(s, fmt.Errorf("%w: the new session starts the %v lane at frame %d, expected frame %d",
				errSequence, fabric.Lane(i), start, pe.recv[i]))
			s.left = 0
			return
		}
		if start > pe.recv[i] {
			d.gap(pe, fabric.Lane(i), start-pe.recv[i])
		}
	}
}

// gap reports the next count frames of one lane as lost.
func (d *deliverer) gap(pe *peer, lane fabric.Lane, count uint64) {
	first := pe.recv[lane]
	pe.recv[lane] += count
	pe.stats.Lane[lane].Gaps.Add(count)
	pe.port.handler.Gap(pe.id, fabric.Gap{Lane: lane, First: first, Count: count})
}

// deliverNext delivers a batch of control frames and the peer's latest row. If there is neither, it
// delivers one batch from the append or bulk lane, which alternate. It returns after one such batch
// so that control frames that arrived in the meantime go first.
//
// An error means that the peer violated the protocol and the session must end. The frames before
// the invalid one have been delivered.
func (d *deliverer) deliverNext(pe *peer, s *session) (worked bool, err error) {
	worked, err = d.lane(pe, s, fabric.LaneControl)
	if err != nil {
		return worked, err
	}
	if s.rows.hasNew() {
		return true, d.row(pe, s)
	}

	for range lowerLanes {
		if worked {
			return worked, nil
		}
		lane := fabric.LaneAppend + fabric.Lane(s.turns%lowerLanes)
		s.turns++
		worked, err = d.lane(pe, s, lane)
		if err != nil {
			return worked, err
		}
	}
	return worked, nil
}

// lowerLanes is the number of lanes that are served alternately, namely append and bulk.
const lowerLanes = 2

// lane delivers one batch of frames from the ring buffer of one lane.
func (d *deliverer) lane(pe *peer, s *session, lane fabric.Lane) (worked bool, err error) {
	in := &s.in[lane]
	var content []byte
	for n := 0; n < deliverBatch && len(d.buf) < deliverBytes && s.left > 0; n++ {
		d.buf, content, err = in.ring.take(d.buf)
		if err != nil {
			break
		}
		worked = true
		if d.drain {
			// A peer that keeps writing must not keep an ended session alive.
			s.left--
		}
		err = d.frame(pe, s, lane, content)
		if err != nil {
			break
		}
	}

	d.flush(pe, s)
	// ErrShort only means that the ring is empty.
	if err == nil || errors.Is(err, fabric.ErrShort) {
		return worked, nil
	}
	return worked, fmt.Errorf("%v lane: %w", lane, err)
}

// frame parses and validates the frame or fragment in a slot, and adds it to the current batch.
func (d *deliverer) frame(pe *peer, s *session, lane fabric.Lane, content []byte) error {
	f := &d.frames[d.n]
	rest, err := fabric.ParseFrame(content, pe.port.cfg.MaxFrame, f)
	switch {
	case errors.Is(err, fabric.ErrShort):
		// Do not wrap ErrShort, which the caller would take for an empty ring.
		return fmt.Errorf("%w: truncated frame", errBadSlot)
	case err != nil:
		return fmt.Errorf("%w: %w", errBadSlot, err)
	case len(rest) > 0:
		return fmt.Errorf("%w: %d trailing bytes after frame %d", errBadSlot, len(rest), f.Link)
	case f.Lane != lane || f.Link != pe.recv[lane] || f.Link == math.MaxUint64:
		return fmt.Errorf("%w: got frame %d of the %v lane, expected frame %d",
			errSequence, f.Link, f.Lane, pe.recv[lane])
	case !f.Kind.Sendable():
		return fmt.Errorf("%w: frame %d has kind %d, which peers may not send", errUnexpected, f.Link, f.Kind)
	case f.Has&^(fabric.HasTimestamp|fabric.HasPrefix|fabric.HasFragment) != 0:
		return fmt.Errorf("%w: frame %d has unsupported sections %#x", errUnexpected, f.Link, uint32(f.Has))
	case f.Has&fabric.HasFragment == 0 && s.in[lane].part.Active():
		return fmt.Errorf("%w: frame %d arrived before the previous fragmented frame was complete",
			errBadFragment, f.Link)
	case f.Has&fabric.HasFragment == 0 && len(f.Prefix)+len(f.Body) > pe.port.cfg.MaxFrame:
		return fmt.Errorf("%w: frame %d has %d bytes, but the limit is %d",
			errUnexpected, f.Link, len(f.Prefix)+len(f.Body), pe.port.cfg.MaxFrame)
	}

	pe.stats.DatagramsReceived.Add(1)
	pe.stats.BytesReceived.Add(uint64(len(content)))
	switch {
	case f.Has&fabric.HasFragment != 0:
		return d.fragment(pe, s, f)
	case f.Kind == fabric.KindVoid:
		return d.void(pe, s, f)
	}
	pe.recv[lane]++
	d.n++
	return nil
}

// fragment adds a fragment to the reassembly buffer of its lane. It delivers a completed frame
// immediately, because the lane reuses the buffer.
func (d *deliverer) fragment(pe *peer, s *session, f *fabric.Frame) error {
	part := &s.in[f.Lane].part
	whole, err := part.Add(f, pe.port.cfg.MaxFrame)
	switch {
	case err != nil:
		return fmt.Errorf("%w: %w", errBadFragment, err)
	case !whole:
		return nil
	case f.Kind == fabric.KindVoid:
		return fmt.Errorf("%w: frame %d is a placeholder for a lost frame and must not be fragmented",
			errUnexpected, f.Link)
	}

	// The frames that are already in the batch go first.
	lane := f.Lane
	d.flush(pe, s)
	d.frames[0] = part.Take()
	d.n = 1
	pe.recv[lane]++
	d.flush(pe, s)
	return nil
}

// void handles a KindVoid frame, which is a placeholder without data, by reporting its sequence
// number to the handler as a gap.
func (d *deliverer) void(pe *peer, s *session, f *fabric.Frame) error {
	if len(f.Body) != 8 || binary.LittleEndian.Uint64(f.Body) != 1 || len(f.Prefix) > 0 {
		return fmt.Errorf(
			"%w: frame %d is a placeholder for a lost frame but has an invalid payload (body of %d bytes)",
			errUnexpected, f.Link, len(f.Body))
	}

	// The gap must follow the frames that are already in the batch.
	lane := f.Lane
	d.flush(pe, s)
	d.gap(pe, lane, 1)
	return nil
}

// flush tells the sender which slots have been consumed, and then passes the current batch to the
// handler. The sender treats consumed frames as acknowledged. That is safe, because only Close or a
// process exit can still prevent their delivery.
func (d *deliverer) flush(pe *peer, s *session) {
	ring := s.publishCredit()

	if d.n > 0 {
		for i := range d.frames[:d.n] {
			pe.stats.Lane[d.frames[i].Lane].Delivered.Add(1)
		}
		pe.port.handler.Deliver(pe.id, d.frames[:d.n])
		clear(d.frames[:d.n])
		d.n = 0
	}
	d.buf = d.buf[:0]
	if ring {
		// Wake the peer only after Deliver, because a reply from the handler wakes it anyway. If
		// the handler blocks, the timer loop wakes the peer instead.
		s.WakePeer()
	}
}

// row delivers the peer's row if it is newer than the last one delivered.
func (d *deliverer) row(pe *peer, s *session) error {
	b := s.rows.take()
	if b == nil {
		return nil
	}

	row, err := fabric.ParseRow(b)
	if err != nil {
		return fmt.Errorf("%w: %w", errBadRow, err)
	}
	if row.Owner != pe.id || row.Incarnation != s.incarnation {
		return fmt.Errorf("%w: it claims to be from member %s, incarnation %d, which is not the sender",
			errBadRow, row.Owner, row.Incarnation)
	}

	if pe.hasRow && !row.Newer(&pe.lastRow) {
		return nil // already delivered in an earlier session
	}

	pe.hasRow = true
	pe.lastRow = row
	pe.lastRow.Sections = nil
	pe.stats.RowsReceived.Add(1)
	pe.port.handler.Row(pe.id, row)
	return nil
}

// reader is a goroutine that passes incoming data to the handler. A port has one active reader. If
// that reader blocks in a handler call, it is marked as retired and a new one replaces it.
type reader struct {
	port    *Port
	d       *deliverer
	spin    spinner
	retired atomic.Bool
}

func (r *reader) run() {
	p := r.port
	for busy := false; ; {
		seen := p.medium.Wakeups()
		worked := r.sweep()
		// Check for Close only after reading Wakeups. Close wakes the reader just once, and that
		// wakeup could otherwise be missed.
		if r.retired.Load() || p.isClosed() {
			break
		}

		if worked {
			// The reader is keeping up with a stream of frames. Yield, so that the goroutines woken
			// by the handler can run and the next batch can accumulate. Following the sender slot
			// by slot would cost both sides a cache miss per slot.
			if busy {
				runtime.Gosched()
			}
			busy = true
			continue
		}

		busy = false
		changed := func() bool { return p.medium.Wakeups() != seen }
		if r.spin.spin(p.now, changed) {
			continue
		}

		// Yield before sleeping, so that any goroutine that was woken during the last handler call
		// can run. Once this thread sleeps in the kernel, the Go scheduler is slow to run that
		// goroutine.
		runtime.Gosched()
		if !changed() {
			since := p.now()
			p.medium.Sleep(seen)
			r.spin.slept(p.now() - since)
		}
	}

	// Wake the replacement reader, which skipped the peer that this reader was blocked on.
	p.medium.Wake()
}

// sweep serves every peer once and reports whether any had work.
func (r *reader) sweep() (worked bool) {
	for _, pe := range r.port.peers.Load().known {
		if r.d.serve(pe) {
			worked = true
		}
		if r.retired.Load() || r.port.isClosed() {
			return worked
		}
	}
	return worked
}
