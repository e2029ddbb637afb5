package onesided

import (
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
)

// Send implements [fabric.Port]. The calling goroutine writes the frames directly into the
// receivers' rings.
func (p *Port) Send(batch []fabric.Outgoing) error {
	var r fabric.Refusals
	wanted := r.Check(batch, &p.caps, p.isClosed())

	// Go through the batch once per peer, so that each peer is locked and woken once.
	set := p.peers.Load()
	now := p.now()
	for _, pe := range set.list {
		if wanted == 0 {
			return r.Err()
		}
		wanted -= pe.write(now, batch, &r)
	}

	// The destinations that no peer has claimed are unknown.
	if wanted > 0 {
		r.AddUnknown(batch, func(id fabric.MemberID) bool { return set.byID[id] != nil })
	}
	return r.Err()
}

// write writes the frames of batch that are addressed to this peer, and wakes the peer once. It
// returns the number of such frames, including refused ones.
func (pe *peer) write(now time.Duration, batch []fabric.Outgoing, r *fabric.Refusals) (found int) {
	written := false
	for i := range batch {
		o := &batch[i]
		j := slices.Index(o.To, pe.id)
		if j < 0 || r.Skip(i) {
			continue
		}

		// Take the lock at the first frame for this peer, and hold it to the end.
		found++
		if found == 1 {
			pe.mu.Lock()
		}
		if err := pe.accept(now, o, j); err != nil {
			r.Add(i, o, pe.id, err)
		} else {
			written = true
		}
	}
	if found == 0 {
		return 0
	}

	// A later frame of the batch may have found invalid credit, which ends the session.
	if written && pe.sess != nil {
		pe.port.timers.arm(now + pe.port.cfg.TicketTimeout/creditPollsPerTimeout)
		pe.sess.WakePeer()
	}
	pe.mu.Unlock()
	return found
}

// accept writes frame o for its destination j, or returns the reason for refusing it. The caller
// must hold pe.mu.
func (pe *peer) accept(now time.Duration, o *fabric.Outgoing, j int) error {
	s := pe.sess
	switch {
	case pe.closed:
		return fabric.ErrClosed
	case pe.want == nil: // disconnected after Send loaded the peer set
		return fmt.Errorf("%w: %s", fabric.ErrUnknownPeer, pe.id)
	case s == nil:
		return linkDown(pe.downReason)
	}

	prefix := port.Prefix(o, j)
	if n := len(prefix) + len(o.Body); n > s.layout.maxFrame {
		return fmt.Errorf("%w: prefix and body have %d bytes, but the limit of member %s is %d",
			fabric.ErrTooLarge, n, pe.id, s.layout.maxFrame)
	}
	return s.put(now, pe, o, prefix)
}

// put writes a frame into the ring of its lane, fragmenting it if necessary.
func (s *session) put(now time.Duration, pe *peer, o *fabric.Outgoing, prefix []byte) error {
	l := &s.lane[o.Lane]
	h := fabric.Header{Link: pe.send[o.Lane]}
	port.FillHeader(&h, o)
	n, first := fragmentsFor(l.ring.capacity(), &h, prefix, o.Body)

	if !s.hasRoom(o.Lane, n) { // The cached count of free slots may be stale, so read it again.
		pe.collect(now, s)
	}
	if pe.sess != s {
		return linkDown(pe.downReason)
	}
	if !s.hasRoom(o.Lane, n) || len(pe.unreported) >= maxUnreported {
		pe.stats.Lane[o.Lane].NoCredit.Add(1)
		return fabric.ErrNoCredit
	}

	e := entry{
		ticket: o.Ticket,
		end:    l.ring.head + uint64(n),
		at:     now,
		slots:  n,
		wait:   o.Ticket != 0 || now-l.sampled >= sampleEvery,
	}
	if e.wait {
		l.sampled = now
		l.awaited = e.end
	}
	if n == 1 {
		l.ring.putFrame(&h, prefix, o.Body, e.wait)
	} else {
		l.ring.putFragments(&h, prefix, o.Body, n, first, e.wait)
	}

	pe.send[o.Lane]++
	pe.stats.Lane[o.Lane].Sent.Add(1)
	pe.stats.DatagramsSent.Add(uint64(n))
	pe.stats.BytesSent.Add(uint64(len(prefix) + len(o.Body) + n*framePreludeLen))
	l.entries.Push(e)
	return nil
}

// sampleEvery is the minimum interval between round-trip time samples. To take a sample, a frame
// asks the receiver for a wakeup even though the caller is not waiting for its acknowledgment.
const sampleEvery = 10 * time.Millisecond

// putFrame encodes a frame directly into the next slot. If wait is true, the receiver wakes the
// sender after consuming the slot.
func (w *ringWriter) putFrame(h *fabric.Header, prefix, body []byte, wait bool) {
	n := fabric.FrameSize(h, prefix, body)
	b := w.begin(n + w.cipher.overhead())
	frame := fabric.AppendFrame(b[validLen:validLen:validLen+n], h, prefix, body)
	if w.cipher != nil {
		n = len(w.cipher.encrypt(b[validLen:validLen], frame, nil, w.head))
	}
	w.commit(b, n, wait)
}

// putFragments writes a frame as n fragments. The first fragment carries the frame's prefix and
// timestamp, and the start of its body.
func (w *ringWriter) putFragments(h *fabric.Header, prefix, body []byte, n, first int, wait bool) {
	g := fabric.Fragment{Count: uint32(n), Total: uint64(len(body))}
	h.Has |= fabric.HasFragment
	h.Fragment = g
	w.putFrame(h, prefix, body[:first], false)

	// The later fragments have a minimal header, and only the last one asks for a wakeup.
	body = body[first:]
	h.Has = fabric.HasFragment
	h.Timestamp = fabric.Timestamp{}
	for ; len(body) > 0; body = body[first:] {
		h.Fragment.Index++
		first = min(len(body), w.capacity()-fragmentHeaderLen)
		w.putFrame(h, nil, body[:first], wait && first == len(body))
	}
}

// Publish implements [fabric.Port]. The row's owner must be this member.
func (p *Port) Publish(row fabric.Row, prompt []fabric.MemberID) error {
	p.rowMu.Lock()
	defer p.rowMu.Unlock()

	if p.isClosed() {
		return fabric.ErrClosed
	}
	if err := p.row.Replace(p.cfg.Self, &row); err != nil {
		return err
	}

	set := p.peers.Load()
	for _, id := range prompt { // update the urgent peers first, in the order given
		if pe := set.byID[id]; pe != nil {
			pe.publish(p.row.Encoded, true)
		}
	}
	for _, pe := range set.list {
		if !slices.Contains(prompt, pe.id) {
			pe.publish(p.row.Encoded, false)
		}
	}
	return nil
}

// WithholdRow implements [fabric.RowWithholder].
func (p *Port) WithholdRow(id fabric.MemberID, on bool) {
	pe := p.peers.Load().find(id)
	if pe == nil {
		return
	}

	p.rowMu.Lock() // excludes a concurrent Publish
	defer p.rowMu.Unlock()
	pe.mu.Lock()
	was := pe.withheld
	pe.withheld = on
	pe.mu.Unlock()

	if was && !on && p.row.Encoded != nil {
		pe.publish(p.row.Encoded, true)
	}
}

var _ fabric.RowWithholder = (*Port)(nil)

// publish writes the row to the peer's segment. It notifies the peer immediately if prompt is true,
// and within RowInterval otherwise.
func (pe *peer) publish(row []byte, prompt bool) {
	pe.mu.Lock()
	defer pe.mu.Unlock()

	pe.row = append(pe.row[:0], row...)
	s := pe.sess
	if s == nil || pe.withheld {
		return
	}

	s.row.put(row)
	pe.stats.RowsSent.Add(1)
	if prompt {
		s.notifyRow()
	} else if s.rowAt == 0 {
		s.rowAt = pe.port.now() + pe.port.cfg.RowInterval
		pe.port.timers.arm(s.rowAt)
	}
}
