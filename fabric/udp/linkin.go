package udp

import (
	"fmt"
	"time"

	"github.com/raftdv/dv/fabric"
)

// receive processes a packet that was decrypted with key. If direct is true, events are appended to
// ev immediately and may refer to payload. Otherwise the link buffers the data until collect is
// called. A packet that is not accepted leaves the link unchanged.
func (l *link) receive(now int64, h *header, key *packetKey, payload []byte, direct bool, ev *events) verdict {
	if l.phase == phaseGated || l.phase == phaseDead {
		return gateClosed
	}
	if !l.rcvd.isNew(h.number) {
		return replayed
	}
	elicits, v := l.validate(payload, h.number)
	if v != accepted {
		return v
	}
	if err := l.recvKeys.onDecrypted(key); err != nil {
		l.abort(now, err, ev)
		return accepted
	}
	l.rcvd.add(h.number, now)
	if l.ptoCount > 0 && now-l.idleSince > int64(backoffResetSilence) {
		// The peer is reachable again, so reset the backoff and retransmit promptly.
		l.ptoCount = 0
	}
	l.idleSince, l.lastReceivedAt = now, now
	if elicits {
		l.rcvd.scheduleAck(h.number, now, h.flags&flagAckNow != 0, ackDelay)
	}
	if err := l.apply(now, payload, h.number, direct, ev); err != nil {
		l.abort(now, err, ev)
		if direct {
			l.collectDown(ev)
		}
		return accepted
	}
	if l.phase == phaseProbing && l.probeAcked && l.peerWindowKnown {
		l.markUp(now)
	}
	if direct {
		l.collect(now, ev)
	}
	return accepted
}

// backoffResetSilence is how long a peer must have been silent for its next packet to reset the
// probe timeout backoff.
const backoffResetSilence = 50 * time.Millisecond

// validate checks every chunk of a payload against the link's state without modifying the link. It
// also reports whether the packet is ack-eliciting.
func (l *link) validate(b []byte, packet uint64) (elicits bool, v verdict) {
	rows := 0
	var c chunk
	var err error
	for chunks := 1; len(b) > 0; chunks++ {
		if b, err = nextChunk(b, &c); err != nil || chunks > maxChunks {
			return false, protocolViolation
		}
		switch c.typ {
		case chunkStream:
			if v := l.in[c.lane].fits(c.offset, len(c.data)); v != accepted {
				return false, v
			}
		case chunkSkip:
			if in := &l.in[c.lane]; c.offset > in.limit {
				return false, protocolViolation
			} else if in.skips.Len() >= maxSkips {
				return false, bufferFull
			}
		case chunkRow:
			row, err := unpackRow(l.unpacked, c.data, packet, &l.rowsIn)
			if rows++; rows == 1 && err == errBaseEvicted {
				l.unpacked = l.unpacked[:0]
				continue
			}
			if err != nil || rows > 1 {
				return false, protocolViolation
			}
			l.unpacked = row
			if r, err := fabric.ParseRow(row); err != nil || r.Owner != l.cfg.peer || r.Incarnation != l.cfg.incarnation {
				return false, protocolViolation
			}
			continue
		case chunkAck:
			var a ackReader
			if a.open(c.data); a.largest >= l.sent.next() {
				return false, protocolViolation // acknowledges an unsent packet
			}
			continue
		case chunkPadding, chunkClose, chunkChallenge, chunkResponse:
			continue
		}
		elicits = true
	}
	return elicits, accepted
}

func (l *link) apply(now int64, b []byte, packet uint64, direct bool, ev *events) error {
	var c chunk
	for len(b) > 0 {
		b, _ = nextChunk(b, &c) // validate has checked for errors
		switch c.typ {
		case chunkStream:
			if direct {
				l.collectUp(ev)
			}
			if err := l.in[c.lane].add(c.offset, c.data, direct, ev); err != nil {
				return err
			}
		case chunkAck:
			l.onAck(now, c.data, ev)
		case chunkWindow:
			l.onWindow(c.data)
		case chunkSkip:
			l.in[c.lane].skipTo(c.offset, c.link)
			if direct {
				if err := l.in[c.lane].take(ev, noLimit); err != nil {
					return err
				}
			}
		case chunkRow:
			if len(l.unpacked) > 0 {
				l.rowsIn.add(packet, l.unpacked)
				l.onRow(l.unpacked, direct, ev)
			}
		case chunkClose:
			l.close(now, errPeerClosed, false, ev)
			return nil
		}
	}
	return nil
}

// onWindow processes a window chunk. Flow control limits never decrease.
func (l *link) onWindow(b []byte) {
	limits, burst := parseWindow(b)
	for i, limit := range limits {
		l.out[i].limit = max(l.out[i].limit, limit)
	}
	l.peerBurst, l.peerWindowKnown = uint64(burst), true
}

func (l *link) onRow(b []byte, direct bool, ev *events) {
	r, _ := fabric.ParseRow(b)
	if !r.Newer(&l.lastRow) && l.lastRow.Owner != 0 {
		return
	}
	l.lastRow = r
	l.lastRow.Sections = nil
	l.stats.RowsReceived++
	if direct {
		l.hasPendingRow = false
		ev.copyRow(b)
		return
	}
	l.pendingRow = append(l.pendingRow[:0], b...)
	l.hasPendingRow = true
}

// onAck processes an ack chunk. It updates the RTT estimate and the congestion window, and runs
// loss detection (RFC 9002 §5 to §7).
func (l *link) onAck(now int64, b []byte, ev *events) {
	var a ackReader
	a.open(b)
	newest := l.sent.unacked(a.largest)
	newlyAcked := false
	for a.left > 0 {
		lo, hi, _ := a.next()
		l.rowAcked = max(l.rowAcked, l.rowAcks.covered(lo, hi))
		l.rowsOut.acked(lo, hi)
		if l.lastLost > lo && l.lastLost <= hi+1 {
			l.onSpuriousLoss()
		}
		for n := max(lo, l.sent.first); n <= hi; n++ {
			if p := l.sent.get(n); p != nil {
				l.onPacketAcked(now, n, p, ev)
				newlyAcked = true
			}
		}
	}
	l.largestAcked, l.anyAcked = max(l.largestAcked, a.largest), true
	l.uncork(a.largest)
	if newlyAcked && newest != nil {
		newest.acked = true
		l.rtt.sample(now-newest.at, int64(min(a.delay, uint64(maxAckDelay/time.Microsecond)))*1000)
		l.cc.queueDetected = l.rtt.smoothed-l.rtt.min > int64(slowStartMaxDelay)
	}
	if newlyAcked {
		l.lastAckAt = now
		l.sent.trim()
		l.ptoCount, l.unackedSince, l.bytesSinceAckNow = 0, 0, 0
		if l.sent.inFlight > 0 {
			l.unackedSince = now
		}
	}
	l.detectLost(now)
}

// onSpuriousLoss handles the acknowledgement of a packet that was declared lost but had only been
// reordered. It doubles the packet threshold, as RFC 9002 §6.1.1 permits, and undoes the window
// reduction.
func (l *link) onSpuriousLoss() {
	l.lastLost, l.reorderThreshold = 0, min(2*l.reorderThreshold, maxPacketThreshold)
	l.cc.undoLoss()
}

func (l *link) onPacketAcked(now int64, number uint64, p *sentPacket, ev *events) {
	l.cc.onAcked(uint64(p.size), p.at, 2*l.peerBufferLimit())
	l.sent.remove(p)
	p.acked = true
	l.probeAcked = l.probeAcked || number >= l.firstProbe && p.size >= minDatagram
	for _, x := range p.ranges[:p.count] {
		ev.resolved = l.out[x.lane].onAcked(x, now, l.cfg.peer, ev.resolved)
	}
	if p.hasRow {
		l.rowAcked = max(l.rowAcked, p.row)
	}
	l.windowAck = max(l.windowAck, p.window)
	for i, has := range p.hasSkip {
		if has {
			ev.resolved = l.out[i].onSkipAcked(p.skipped[i], now, l.cfg.peer, ev.resolved)
		}
	}
	if p.mtuProbe {
		l.mtu.onProbeAcked(int(p.size))
		l.cc.maxDatagramSize = uint64(min(l.mtu.size, maxSegment))
	} else {
		l.mtu.onAcked(int(p.size))
	}
}

// maxSegment caps the datagram size that congestion control uses as its unit.
const maxSegment = 16 << 10

// detectLost declares packets lost by the packet and time thresholds (RFC 9002 §6.1), and sets the
// loss detection timer for the next candidate.
func (l *link) detectLost(now int64) {
	l.lossTime = 0
	if !l.anyAcked {
		return
	}
	delay := l.rtt.lossDelay()
	var newest, runFrom int64 = -1, -1
	persistent := false
	for n := l.sent.first; n <= l.largestAcked && n < l.sent.next(); n++ {
		p := l.sent.ring.At(int(n - l.sent.first))
		if !p.inFlight {
			if p.acked {
				runFrom = -1
			}
			continue
		}
		if n+l.reorderThreshold > l.largestAcked && p.at+delay > now {
			l.lossTime = p.at + delay
			break
		}
		if runFrom < 0 {
			runFrom = p.at
		}
		persistent = persistent || p.at-runFrom > l.rtt.persistentDuration()
		if l.onPacketLost(now, p) {
			newest, l.lastLost = p.at, n+1
		}
	}
	l.sent.trim()
	if newest >= 0 {
		l.cc.onLoss(newest, now)
		if persistent {
			l.cc.onPersistentCongestion()
		}
	}
}

// onPacketLost queues the contents of p for retransmission and reports whether the loss indicates
// congestion.
func (l *link) onPacketLost(now int64, p *sentPacket) bool {
	l.cc.discard(uint64(p.size))
	l.sent.remove(p)
	if p.mtuProbe {
		if l.mtu.onProbeLost(int(p.size), now) {
			l.mtuFailedAt = now
		}
		return false // A lost MTU probe does not indicate congestion (RFC 9000 §14.4).
	}
	l.retransmit(p)
	l.stats.Retransmissions++
	if l.phase == phaseUp {
		l.mtu.onDataLost(int(p.size), now)
	}
	return true
}

// retransmit requeues the contents of p that are neither acknowledged nor superseded. They are sent
// in a new packet.
func (l *link) retransmit(p *sentPacket) {
	for _, x := range p.ranges[:p.count] {
		l.out[x.lane].onLost(x)
	}
	if p.hasRow && p.row == l.rowSeq && p.row > l.rowAcked {
		l.rowSent, l.rowAt = l.rowAcked, p.at
	}
	if p.window != 0 && p.window == l.windowSeq && p.window > l.windowAck {
		l.windowAt = p.at
	}
	for i, has := range p.hasSkip {
		if has {
			l.out[i].onSkipLost(p.skipped[i])
		}
	}
}

// tick runs the timers that have expired.
func (l *link) tick(now int64, ev *events) {
	l.compensateStall(now)
	if l.phase == phaseUp {
		l.tickUp(now, ev)
	}
	if l.mtuFailedAt != 0 {
		l.failOnMTU(now, ev)
	}
	if l.phase == phaseProbing && now >= l.probeAt {
		l.reportUnreachable(now)
		l.discardSentBefore(now - l.cfg.idleTimeout)
		l.sendPing = true
		l.probeAt = now + l.probeInterval
		l.probeInterval = min(l.probeInterval*3/2, int64(maxProbeInterval))
	}
}

func (l *link) tickUp(now int64, ev *events) {
	l.expireTickets(now, ev)
	l.retransmitRow(now)
	switch {
	case l.keyErr != nil:
		l.close(now, l.keyErr, false, ev)
		return
	case now-l.idleSince >= l.cfg.idleTimeout:
		l.fail(now, phaseProbing, l.noResponseError(), ev)
		return
	case l.unackedSince != 0 && now-l.unackedSince >= l.cfg.idleTimeout:
		l.fail(now, phaseProbing, fmt.Errorf("%w: %s acknowledged nothing for %v: check the firewall", errOneWay, l.path.dest, time.Duration(l.cfg.idleTimeout)), ev)
		return
	case now-l.lastElicitingAt >= l.cfg.keepAlive:
		l.sendPing = true
	}
	if now < l.recoveryDeadline() {
		return
	}
	if l.lossTime != 0 {
		l.detectLost(now)
		return
	}
	l.onProbeTimeout(now)
}

// compensateStall extends the idle timeouts if tick is called much too late. In that case the local
// process was stalled, and the peer's packets may still be waiting in the socket buffer.
func (l *link) compensateStall(now int64) {
	late := now - max(l.deadline(), l.tickedAt)
	l.tickedAt = now
	if late < l.cfg.idleTimeout/keepAlivesPerIdle {
		return
	}
	l.idleSince = min(l.idleSince+late, now)
	if l.unackedSince != 0 {
		l.unackedSince = min(l.unackedSince+late, now)
	}
}

// failOnMTU takes the link down because the path drops datagrams of minDatagram bytes. Small
// packets may still get through, so the link would otherwise look healthy. It comes back up when a
// probe of minDatagram bytes is acknowledged.
func (l *link) failOnMTU(now int64, ev *events) {
	l.mtuFailedAt = 0
	why := fmt.Errorf("%w for udp to %s: raise the MTU of all interfaces and tunnels on the path to %d, or disable the udp fabric", errPathMTU, l.path.dest, minDatagram+ipv6Overhead)
	switch {
	case l.phase == phaseUp:
		l.fail(now, phaseProbing, why, ev)
	case l.phase == phaseProbing && l.reported == reportedNothing:
		l.setDownReason(why)
		l.unreportedDown = why
	}
}

func (l *link) noResponseError() error {
	return fmt.Errorf("%w from %s for %v: check the firewall, the advertised address, and that the MTU is at least %d", errNoResponse, l.path.dest, time.Duration(l.cfg.idleTimeout), minDatagram+ipv6Overhead)
}

// reportUnreachable schedules a link-down event for a link that has not come up within the idle
// timeout.
func (l *link) reportUnreachable(now int64) {
	if l.reported == reportedNothing && now-l.started >= l.cfg.idleTimeout {
		l.setDownReason(l.noResponseError())
		l.unreportedDown = l.downReason
	}
}

func (l *link) expireTickets(now int64, ev *events) {
	timeout := time.Duration(l.cfg.ticketTimeout)
	for i := range l.out {
		if o := &l.out[i]; o.expiry(timeout) <= now {
			ev.resolved = o.expire(fabric.ExpiryCutoff(now, o.progressAt, timeout), now, errTicketTimeout, l.cfg.peer, ev.resolved)
		}
	}
}

var errTicketTimeout = fabric.Lost(fabric.ErrTimeout)

// onProbeTimeout retransmits the contents of the oldest unacknowledged packet regardless of the
// congestion window (RFC 9002 §6.2.4). It does not declare the packet lost.
func (l *link) onProbeTimeout(now int64) {
	l.ptoCount++
	l.ptoProbes, l.sendPing = 1, true
	for n := l.sent.first; n < l.sent.next(); n++ {
		if p := l.sent.get(n); p != nil && !p.mtuProbe {
			l.retransmit(p)
			l.stats.Retransmissions++
			return
		}
	}
}
