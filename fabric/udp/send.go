package udp

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Send implements [fabric.Port].
func (p *Port) Send(batch []fabric.Outgoing) error {
	var r fabric.Refusals
	wanted := r.Check(batch, &p.caps, p.isClosed())

	// Go through the batch once per peer, so that each peer is locked once and its frames can share
	// datagrams.
	set := p.peers.Load()
	now := p.now()
	for _, pe := range set.list {
		if wanted == 0 {
			return r.Err()
		}
		wanted -= pe.enqueue(now, batch, &r)
	}

	// The destinations that no peer has claimed are unknown.
	if wanted > 0 {
		r.AddUnknown(batch, func(id fabric.MemberID) bool { return set.byID[id] != nil })
	}
	return r.Err()
}

// enqueue queues the frames in batch that are addressed to this peer and returns their number,
// including refused frames. If all of them have ClassUnordered and nothing was sent to the peer
// recently, enqueue transmits them on the caller's goroutine, because such frames are
// latency-sensitive and rarely followed by more.
func (pe *peer) enqueue(now int64, batch []fabric.Outgoing, r *fabric.Refusals) (found int) {
	var h fabric.Header
	accepted := false
	atOnce := false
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
			atOnce = pe.link != nil && pe.idle(now)
		}
		atOnce = atOnce && o.Class == fabric.ClassUnordered
		if err := pe.accept(now, o, j, &h); err != nil {
			r.Add(i, o, pe.id, err)
		} else {
			accepted = true
		}
	}
	if found == 0 {
		return 0
	}

	switch {
	case !accepted:
	case atOnce:
		pe.transmit(inlineRounds, false)
	default:
		pe.flush(now)
	}
	pe.mu.Unlock()
	return found
}

// Publish implements [fabric.Port]. The row's owner must be the local member.
func (p *Port) Publish(row fabric.Row, prompt []fabric.MemberID) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.isClosed() {
		return fabric.ErrClosed
	}
	if err := p.row.Replace(p.cfg.Self, &row); err != nil {
		return err
	}

	set := p.peers.Load()
	for _, id := range prompt { // The caller lists the most urgent peer first.
		if pe := set.byID[id]; pe != nil {
			pe.publish(p.row.Encoded, true)
		}
	}
	for _, pe := range set.list {
		if !slices.Contains(prompt, pe.id) {
			pe.publish(p.row.Encoded, false)
		}
	}
	p.pump.pollReader(p.now())
	return nil
}

// WithholdRow implements [fabric.RowWithholder].
func (p *Port) WithholdRow(id fabric.MemberID, on bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.isClosed() || id == 0 || id == p.cfg.Self {
		return
	}

	pe := p.peer(id)
	pe.mu.Lock()
	defer pe.mu.Unlock()
	pe.withheld = on
	if pe.link == nil || pe.closed {
		return
	}

	now := p.now()
	pe.link.row.withheld = on
	if !on && pe.link.rowPending() {
		pe.link.row.dueAt = min(pe.link.row.dueAt, now)
		pe.flush(now)
	}
}

var _ fabric.RowWithholder = (*Port)(nil)

// publish copies the encoded row and schedules its transmission to the peer.
func (pe *peer) publish(row []byte, prompt bool) {
	pe.mu.Lock()
	defer pe.mu.Unlock()

	pe.row = append(pe.row[:0], row...)
	if pe.link == nil || pe.closed {
		return
	}

	now := pe.port.now()
	waits := pe.link.rowPending()
	pe.link.setRow(now, pe.row, prompt)
	switch {
	case !prompt && waits:
		// An earlier row is still unsent, and its deadline now applies to the new one.
	case !prompt:
		pe.port.pump.setDeadline(pe, pe.link.deadline(), now)
	case pe.idle(now):
		pe.transmit(inlineRounds, false)
	default:
		pe.flush(now)
	}
}

// inlineIdleTime is the idle time after which a row or an unordered frame is transmitted on the
// caller's goroutine instead of by the pump. Election messages and the heartbeats of idle members
// are such rows, and waking the pump would double their latency. See BenchmarkRowAfterPause.
const inlineIdleTime = 100 * time.Microsecond

// idle reports whether the link has been quiet for inlineIdleTime, and the caller can transmit
// without blocking. pe.mu must be held.
func (pe *peer) idle(now int64) bool {
	if pe.flushing || pe.queued || !pe.port.info.nonBlocking {
		return false
	}
	return pe.link.queuedBytes() == 0 &&
		now-max(pe.link.lastElicitingAt, pe.link.rowAcks.sentAt) >= int64(inlineIdleTime)
}
