package udp

import (
	"time"
)

// onAck processes an ack chunk. It updates the RTT estimate and the congestion window, and runs
// loss detection (RFC 9002 §5 to §7).
func (l *link) onAck(now int64, b []byte, ev *events) {
	var a ackReader
	a.open(b)
	newest := l.sent.unacked(a.largest)

	newlyAcked := false
	for a.left > 0 {
		lo, hi, _ := a.next()
		// A packet that carries only a row is not tracked as in flight, so rows are matched against
		// the range itself.
		l.row.acked = max(l.row.acked, l.rowAcks.covered(lo, hi))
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
	l.largestAcked = max(l.largestAcked, a.largest)
	l.anyAcked = true
	l.uncork(a.largest)

	// The reported delay applies to the largest packet, so only that packet yields an RTT sample
	// (RFC 9002 §5.1).
	if newlyAcked && newest != nil {
		newest.acked = true
		delayMicros := min(a.delay, uint64(maxAckDelay/time.Microsecond))
		l.rtt.sample(now-newest.at, int64(delayMicros)*1000)
		l.cc.queueDetected = l.rtt.smoothed-l.rtt.min > int64(slowStartMaxDelay)
	}

	if newlyAcked {
		l.lastAckAt = now
		l.sent.trim()
		l.ptoCount = 0
		l.unackedSince = 0
		l.bytesSinceAckNow = 0
		if l.sent.inFlight > 0 {
			l.unackedSince = now
		}
	}
	l.detectLost(now)
}

func (l *link) onPacketAcked(now int64, number uint64, p *sentPacket, ev *events) {
	l.cc.onAcked(uint64(p.size), p.at, 2*l.peerBufferLimit())
	l.sent.remove(p)
	p.acked = true
	if number >= l.probe.first && p.size >= minDatagram {
		l.probe.acked = true
	}

	for _, x := range p.ranges[:p.count] {
		ev.resolved = l.out[x.lane].onAcked(x, now, l.cfg.peer, ev.resolved)
	}
	if p.hasRow {
		l.row.acked = max(l.row.acked, p.row)
	}
	l.credit.acked = max(l.credit.acked, p.window)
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

// onSpuriousLoss handles the acknowledgement of a packet that was declared lost but had only been
// reordered. It doubles the packet threshold, as RFC 9002 §6.1.1 permits, and undoes the window
// reduction.
func (l *link) onSpuriousLoss() {
	l.lastLost = 0
	l.reorderThreshold = min(2*l.reorderThreshold, maxPacketThreshold)
	l.cc.undoLoss()
}

// detectLost declares packets lost by the packet and time thresholds (RFC 9002 §6.1). It sets the
// loss detection timer to the time at which the next unacknowledged packet would count as lost.
func (l *link) detectLost(now int64) {
	l.lossTime = 0
	if !l.anyAcked {
		return
	}

	delay := l.rtt.lossDelay()
	newest := int64(-1)  // send time of the newest packet whose loss indicates congestion
	runFrom := int64(-1) // send time of the first packet in the current run of losses
	persistent := false
	for n := l.sent.first; n <= l.largestAcked && n < l.sent.next(); n++ {
		p := l.sent.ring.At(int(n - l.sent.first))
		if !p.inFlight {
			if p.acked {
				runFrom = -1
			}
			continue
		}

		// If this packet has reached neither threshold, no later packet has.
		if n+l.reorderThreshold > l.largestAcked && p.at+delay > now {
			l.lossTime = p.at + delay
			break
		}

		// Congestion is persistent if losses span a long time with no acknowledged packet in
		// between (RFC 9002 §7.6.2).
		if runFrom < 0 {
			runFrom = p.at
		}
		persistent = persistent || p.at-runFrom > l.rtt.persistentDuration()
		if l.onPacketLost(now, p) {
			newest = p.at
			l.lastLost = n + 1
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

	// Only the newest row and the newest limits matter. p.at is in the past, so they are due at
	// once.
	if p.hasRow && p.row == l.row.seq && p.row > l.row.acked {
		l.row.sent = l.row.acked
		l.row.dueAt = p.at
	}
	if p.window != 0 && p.window == l.credit.seq && p.window > l.credit.acked {
		l.credit.dueAt = p.at
	}
	for i, has := range p.hasSkip {
		if has {
			l.out[i].onSkipLost(p.skipped[i])
		}
	}
}

// recoveryDeadline returns the deadline of the loss detection timer if it is set, and otherwise the
// probe timeout (RFC 9002 §6.2.1).
func (l *link) recoveryDeadline() int64 {
	if l.lossTime != 0 {
		return l.lossTime
	}
	if l.sent.inFlight == 0 {
		return farFuture
	}

	// Cap the backoff so that several probes are sent before the idle timeout takes the link down.
	backOff := min(l.rtt.pto()<<min(l.ptoCount, 16), max(l.cfg.idleTimeout/8, l.rtt.pto()))
	return l.lastElicitingAt + backOff
}

// onProbeTimeout retransmits the contents of the oldest unacknowledged packet regardless of the
// congestion window (RFC 9002 §6.2.4). It does not declare the packet lost.
func (l *link) onProbeTimeout(now int64) {
	l.ptoCount++
	l.ptoProbes = 1
	l.sendPing = true

	for n := l.sent.first; n < l.sent.next(); n++ {
		if p := l.sent.get(n); p != nil && !p.mtuProbe {
			l.retransmit(p)
			l.stats.Retransmissions++
			return
		}
	}
}

// discardSentBefore stops tracking the in-flight packets that were sent before the given time, and
// requeues their contents without treating them as a sign of congestion.
func (l *link) discardSentBefore(before int64) {
	for n := l.sent.first; n < l.sent.next(); n++ {
		if p := l.sent.get(n); p != nil && p.at < before {
			l.cc.discard(uint64(p.size))
			l.retransmit(p)
			l.sent.remove(p)
		}
	}
	l.sent.trim()
}
