package udp

const (
	// maxPTODoublings limits the exponent of the probe timeout's backoff, so that the shift cannot
	// overflow.
	maxPTODoublings = 16
	// minProbesPerIdle caps the backoff at this fraction of the idle timeout.
	minProbesPerIdle = 8
	// noTime stands for the absence of a time where 0 is a valid one. It precedes all times.
	noTime int64 = -1
)

// An optionalPacket holds a packet number. The zero value holds none.
type optionalPacket struct {
	number uint64
	valid  bool
}

// within reports whether p holds one of the numbers lo to hi, inclusive.
func (p optionalPacket) within(lo, hi uint64) bool {
	return p.valid && lo <= p.number && p.number <= hi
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
		l.onRowsAcked(lo, hi)
		if l.lastLost.within(lo, hi) {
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
		l.rtt.sample(now-newest.at, decodeAckDelay(a.delay))
		l.cc.onRTTSample(&l.rtt)
	}

	if newlyAcked {
		l.sent.trim()
		l.onAckProgress(now)
	}
	l.detectLost(now)
}

// onAckProgress restarts everything that measures the wait for an acknowledgement.
func (l *link) onAckProgress(now int64) {
	l.lastAckAt = now
	l.ptoCount = 0
	l.bytesSinceAckNow = 0

	l.unackedSince = 0
	if l.sent.inFlight > 0 {
		l.unackedSince = now
	}
}

func (l *link) onPacketAcked(now int64, number uint64, p *sentPacket, ev *events) {
	l.cc.onAcked(uint64(p.size), p.at, windowCeilingFactor*l.peerBufferLimit())
	l.sent.remove(p)
	p.acked = true

	l.probe.onAcked(number, p.size)
	l.onContentsAcked(now, p, ev)
	l.onSizeAcked(p)
}

// onContentsAcked records that the chunks in p have arrived. It is the counterpart of retransmit.
func (l *link) onContentsAcked(now int64, p *sentPacket, ev *events) {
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
}

// onSizeAcked tells path MTU discovery that a datagram as large as p has arrived.
func (l *link) onSizeAcked(p *sentPacket) {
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
	l.lastLost = optionalPacket{}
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
	newest := noTime  // send time of the newest packet whose loss indicates congestion
	runFrom := noTime // send time of the first packet in the current run of losses
	persistent := false
	for n := l.sent.first; n <= l.largestAcked && n < l.sent.next(); n++ {
		p := l.sent.ring.At(int(n - l.sent.first))
		if !p.inFlight {
			if p.acked {
				runFrom = noTime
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
		if runFrom == noTime {
			runFrom = p.at
		}
		persistent = persistent || p.at-runFrom > l.rtt.persistentDuration()
		if l.onPacketLost(now, p) {
			newest = p.at
			l.lastLost = optionalPacket{number: n, valid: true}
		}
	}

	l.sent.trim()
	if newest != noTime {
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
	pto := l.rtt.pto()
	backoff := pto << min(l.ptoCount, maxPTODoublings)
	limit := max(l.cfg.idleTimeout/minProbesPerIdle, pto)
	return l.lastElicitingAt + min(backoff, limit)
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
