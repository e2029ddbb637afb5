package udp

// Loss recovery follows RFC 9002 §6. A packet is never sent twice: its contents go into a new packet
// with a new number, so an acknowledgement always identifies one transmission. An ack-eliciting
// packet stays in flight until exactly one of these things happens:
//
//   - The peer acknowledges it (onPacketAcked).
//   - The peer acknowledges a later packet, and this one stays missing for too long (detectLost).
//   - The link is down and gives up on it (discardSentBefore).
//
// Silence alone never makes a packet count as lost. It leads to a probe (onProbeTimeout), whose
// acknowledgement shows what is missing. All times and durations are in nanoseconds; see link.

const (
	// maxPTODoublings limits the exponent of the probe timeout's backoff, so that the shift cannot
	// overflow.
	maxPTODoublings = 16
	// minProbesPerKeepAlive caps the backoff at this fraction of the keep-alive interval.
	minProbesPerKeepAlive = 2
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
// loss detection (RFC 9002 §5 to §7). validate has checked that the chunk is well-formed and
// acknowledges nothing beyond the last packet sent.
func (l *link) onAck(now int64, b []byte, ev *events) {
	var a ackReader
	a.open(b)

	// An ack that was overtaken may show gaps that have been filled since.
	if l.phase == phaseUp && a.largest >= l.largestAcked {
		l.lossRate.onAck(now, a, l.reorderThreshold, &l.stats)
	}

	// Look the largest packet up first. After the loop it is marked as acknowledged, whether this
	// chunk brought the news or only repeated it.
	newest := l.sent.unacked(a.largest)

	newlyAcked := false
	for a.left > 0 {
		lo, hi, _ := a.next()
		l.onRowsAcked(lo, hi)

		// A packet that was declared lost is no longer in flight, so the loop below would miss it.
		if l.lastLost.within(lo, hi) {
			l.onSpuriousLoss()
		}

		// The peer repeats old ranges in every ack, and on a path without loss the range covers the
		// whole session. Visit only the part that is still tracked.
		for n := max(lo, l.sent.first); n <= hi; n++ {
			if p := l.sent.get(n); p != nil {
				l.onPacketAcked(now, n, p, ev)
				newlyAcked = true
			}
		}
	}

	// Acks can be reordered too, so an earlier one may have reported a larger number.
	l.largestAcked = max(l.largestAcked, a.largest)
	l.anyAcked = true
	l.uncork(a.largest)

	// The reported delay applies to the largest packet, so only that packet yields an RTT sample,
	// and only once. The ack must also cover a new ack-eliciting packet, because the peer may leave
	// other packets unacknowledged for any length of time (RFC 9002 §5.1).
	if newlyAcked && newest != nil {
		newest.acked = true // The loop has skipped it if it was not ack-eliciting.
		l.rtt.sample(now-newest.at, decodeAckDelay(a.delay))
		l.cc.onRTTSample(&l.rtt)
	}

	if newlyAcked {
		l.sent.trim()
		l.onAckProgress(now)
	}

	// Run this even if no packet left flight. If packet 5 was dropped and 6 to 8 carried only rows,
	// an ack of 6 to 8 still shows that 5 is lost.
	l.detectLost(now)
}

// onAckProgress restarts everything that measures the wait for an acknowledgement. It is called
// only if a packet in flight was acknowledged. An ack that repeats old ranges does not show that
// the path to the peer still works.
func (l *link) onAckProgress(now int64) {
	l.lastAckAt = now
	l.ptoCount = 0
	l.bytesSinceAckNow = 0

	// A busy link always has packets in flight. If the wait ended only when none is left, tickUp
	// would take that link down as one-way after the idle timeout.
	l.unackedSince = 0
	if l.sent.inFlight > 0 {
		l.unackedSince = now
	}
}

// onPacketAcked takes p, which must be in flight, out of flight. Its arrival shows that the path
// has capacity, that it works in both directions, that the peer has the contents, and that a
// datagram of this size fits. Frames that are now fully acknowledged are resolved in ev.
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

	// An ack lists its newest range first, so a newer row or window chunk may already be recorded.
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

// maxSegment caps the datagram size that congestion control uses as its unit. With the 64 KiB
// datagrams of loopback, the window could otherwise never fall below 128 KiB.
const maxSegment = 16 << 10

// onSpuriousLoss handles the acknowledgement of a packet that was declared lost but had only been
// reordered. It doubles the packet threshold, as RFC 9002 §6.1.1 permits, and undoes the window
// reduction.
//
// Suppose that a path drops nothing, but often lets three packets overtake another. With a fixed
// threshold, each such event would halve the window, and the link would stay slow for as long as it
// uses that path. Only the last loss is remembered, which is enough if reordering keeps recurring.
func (l *link) onSpuriousLoss() {
	l.lastLost = optionalPacket{} // Later acks repeat the range and must not count again.
	l.reorderThreshold = min(2*l.reorderThreshold, maxPacketThreshold)
	l.cc.undoLoss()
}

// detectLost declares packets lost by the packet and time thresholds (RFC 9002 §6.1). It sets the
// loss detection timer to the time at which the next unacknowledged packet would count as lost.
//
// For example, packets 1 to 5 are in flight, the packet threshold is 3, and only 5 is acknowledged.
// Packets 1 and 2 are lost at once. Packets 3 and 4 may merely have been overtaken, so each has until
// lossDelay after it was sent, and the timer is set for packet 3.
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
			// Only an acknowledged packet ends a run of losses. Nothing is known about a packet
			// that elicited no acknowledgement.
			if p.acked {
				runFrom = noTime
			}
			continue
		}

		// If this packet has reached neither threshold, no later packet has, because later packets
		// are both younger and closer to largestAcked.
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

	// A queue that overflows drops many packets at once. They are one congestion event, which is
	// dated by the newest of them (RFC 9002 §B.8).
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

	// The packet may have been too large for the path. That is not worth suspecting before the link
	// is up, when packets are also lost because the peer is not listening yet.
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

	// Rows and flow control limits are state, of which only the newest version matters (compare RFC
	// 9000 §13.3). If p carried row 7 and row 8 has been set since, row 8 is sent and recovered in
	// its own right. If 7 is still the newest, a probe may have delivered a second copy of it, so
	// check for that too. p.at is in the past, which makes the retransmission due at once.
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

	// The timeout doubles with each unanswered probe. Unlike RFC 9002, the link caps it, so that
	// several probes are sent before the idle timeout takes the link down. After one second of
	// outage, a timeout of 30ms would have grown to 960ms, half the default idle timeout. The cap
	// holds it at 250ms. It is never below one timeout, so an ack has time to cross a slow path.
	pto := l.rtt.pto()
	backoff := pto << min(l.ptoCount, maxPTODoublings)
	limit := max(l.cfg.keepAlive/minProbesPerKeepAlive, pto)
	return l.lastElicitingAt + min(backoff, limit)
}

// onProbeTimeout retransmits the contents of the oldest unacknowledged packet regardless of the
// congestion window (RFC 9002 §6.2.4).
//
// If the last packets of a burst are dropped, no later packet is acknowledged, so detectLost never
// notices. The probe is that later packet. The old packet stays in flight and the window is
// unchanged, because the silence may equally mean that an ack was dropped or that the peer is slow.
func (l *link) onProbeTimeout(now int64) {
	l.ptoCount++
	l.ptoProbes = 1

	// There may be nothing to retransmit, for example if the packet was a keep-alive. The ping
	// ensures that a probe is sent anyway.
	l.sendPing = true

	// Pass over MTU probes, which have no contents.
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
