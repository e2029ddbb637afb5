package udp

import (
	"github.com/raftdv/dv/fabric"
)

// minStreamChunk is the least free space in a datagram that is worth using for a stream chunk.
const minStreamChunk = 64

// A packet describes a datagram that has been built but not yet encrypted.
type packet struct {
	number uint64
	size   int // datagram size, including the tag
	key    *packetKey
}

// build writes the next datagram into b and reports whether there was anything to send. b must have
// space for a datagram of limit bytes. If the next datagram must be larger than limit, build leaves
// it for a later call.
func (l *link) build(now int64, b []byte, limit int) (pk packet, ok bool) {
	if l.phase == phaseGated || (l.phase == phaseDead && !l.sendClose) {
		return pk, false
	}

	if n := l.mtuProbeSize(now); n > 0 {
		if n > limit {
			return pk, false
		}
		return l.buildMTUProbe(now, b, n)
	}

	// Consult congestion control only if there is something to send. A link that is idle is not
	// limited by its window.
	if !l.shouldSend(now, true) {
		l.blocked = l.sent.exhausted()
		l.paceAt = 0
		l.cc.windowLimited = false
		return pk, false
	}
	budget := l.sendBudget(now)
	if !l.shouldSend(now, budget > 0) {
		return pk, false
	}

	size := min(l.datagramSize(), limit)
	if l.phase == phaseProbing && size < minDatagram {
		return pk, false // A probe must be padded to minDatagram bytes, which do not fit here.
	}

	rec := sentPacket{at: now}
	w := l.appendControl(now, b[:headerLen], &rec)
	if end := minDatagram - tagLen; l.phase == phaseProbing && rec.inFlight && len(w) < end {
		// Pad the probe so that the link comes up only if the path carries minDatagram bytes.
		clear(b[len(w):end])
		w = b[:end]
	}

	if budget > 0 {
		w = l.appendContent(now, w, size-tagLen, min(size, budget)-tagLen, &rec)
		if rec.hasRow {
			w = l.onRowSent(now, w, &rec)
		}
	}

	if len(w) == headerLen {
		return pk, false
	}
	return l.finishPacket(now, w, &rec)
}

// shouldSend reports whether a packet should be sent now. Rows and stream data count only if
// canSendData is true.
func (l *link) shouldSend(now int64, canSendData bool) bool {
	if l.sent.exhausted() {
		return false
	}

	// These are sent even while the link is not up.
	if l.sendPing || l.sendClose || l.rcvd.ackDue(now) {
		return true
	}
	if l.phase != phaseUp {
		return false
	}

	if now >= l.credit.dueAt && !l.credit.withheld {
		return true
	}
	if canSendData && l.rowDue(now) {
		return true
	}
	for i := range l.out {
		o := &l.out[i]
		if canSendData && !l.batchCorked && l.maySend(o) {
			return true
		}
		if o.skipPending() {
			return true
		}
	}
	return false
}

// queuedBytes returns the number of stream bytes that wait to be sent or retransmitted.
func (l *link) queuedBytes() uint64 {
	n := uint64(0)
	for i := range l.out {
		n += l.out[i].pendingBytes()
	}
	return n
}

// appendControl appends the chunks that are exempt from congestion control.
func (l *link) appendControl(now int64, w []byte, rec *sentPacket) []byte {
	acks := l.rcvd.pending > 0
	if acks {
		w = l.rcvd.appendAck(w, now)
	}

	if l.sendClose {
		l.sendClose = false
		return append(w, chunkClose)
	}
	if l.sendPing {
		l.sendPing = false
		rec.inFlight = true
		w = append(w, chunkPing)
	}

	hasChunks := rec.inFlight || acks
	if hasChunks && l.credit.seq > l.credit.acked && l.phase != phaseUp {
		l.credit.dueAt = now // Repeat the flow control limits until the peer acknowledges them.
	}
	windowDue := now >= l.credit.dueAt || (acks && l.shouldGrantCredit())
	if windowDue && !l.credit.withheld {
		var limits [fabric.Lanes]uint64
		for i := range l.in {
			limits[i] = l.in[i].grant()
		}
		w = appendWindow(w, &limits, l.cfg.burst)
		l.credit.seq++
		l.credit.dueAt = farFuture
		rec.window = l.credit.seq
		rec.inFlight = true
	}

	for i := range l.out {
		if o := &l.out[i]; o.skipPending() {
			w = appendSkip(w, o.lane, o.skip, o.skipLink)
			o.skipSent = true
			rec.inFlight = true
			rec.skipped[i] = o.skip
			rec.hasSkip[i] = true
		}
	}
	return w
}

// appendContent appends the pending row and stream data to w. The row may extend w up to size
// bytes, and stream data up to streamSize bytes.
func (l *link) appendContent(now int64, w []byte, size, streamSize int, rec *sentPacket) []byte {
	if l.rowPending() && cap(w)-len(w) >= rowChunkHeaderLen+packRowSpace {
		// The encoded size of the row is known only afterwards, so encode it behind w and keep it
		// if it fits, with room for the ping that onRowSent may add.
		packet := l.sent.next()
		if with := appendRow(w, l.row.encoded, packet, l.rowsOut.ackedBase()); len(with)+pingLen <= size {
			w = with
			l.rowsOut.add(packet, l.row.encoded)
			l.row.sent = l.row.seq
			l.row.dueAt = farFuture
			rec.row = l.row.seq
			rec.hasRow = true
			l.stats.RowsSent++
		}
	}

	// Serve the lanes in order of priority, but never starve the bulk lane.
	first := fabric.LaneControl
	l.laneTurn++
	if l.laneTurn%bulkFirstEvery == 0 {
		first = fabric.LaneBulk
	}
	for i := range fabric.Lane(fabric.Lanes) {
		o := &l.out[(first+i)%fabric.Lanes]
		for l.maySend(o) && rec.count < maxRangesPerPacket {
			n := streamSize - len(w) - streamHeaderLen
			if n < minStreamChunk {
				return w
			}
			before := len(w)
			w, rec.ranges[rec.count] = o.take(w, n)
			l.room -= len(w) - before
			rec.count++
			rec.inFlight = true
		}
	}
	return w
}

// mtuProbeSize returns the size of the path MTU probe to send now, or 0 if no probe is due.
func (l *link) mtuProbeSize(now int64) int {
	if l.phase != phaseUp || l.sent.full() || l.ptoProbes > 0 {
		return 0
	}
	return l.mtu.probe(now)
}

func (l *link) buildMTUProbe(now int64, b []byte, size int) (packet, bool) {
	w := append(b[:headerLen], chunkPing)
	clear(b[len(w) : size-tagLen])
	l.mtu.onProbeSent()
	l.lossRate.onProbeSent(l.sent.next())
	return l.finishPacket(now, b[:size-tagLen], &sentPacket{at: now, inFlight: true, mtuProbe: true})
}

// finishPacket writes the header at the start of w and records the packet as sent. w must consist
// of space for the header followed by the payload.
func (l *link) finishPacket(now int64, w []byte, rec *sentPacket) (packet, bool) {
	number := l.sent.next()
	key, err := l.sendKeys.use(number, l.largestAcked, l.anyAcked)
	if err != nil {
		l.keyErr = err // tickUp closes the session.
		return packet{}, false
	}

	h := header{index: l.cfg.sendIndex, number: number, gen: byte(key.Generation)}
	size := len(w) + tagLen
	if rec.inFlight && l.shouldRequestAck(now, size) {
		h.flags |= flagAckNow
	}
	putHeader(w, &h)

	rec.size = uint32(size)
	l.sent.add(rec)
	if rec.inFlight {
		l.cc.onSent(uint64(size))
		l.lastElicitingAt = now
		l.ptoProbes -= min(l.ptoProbes, 1)
		if l.unackedSince == 0 {
			l.unackedSince = now
		}
	}

	l.stats.DatagramsSent++
	l.stats.BytesSent += uint64(size)
	return packet{number: number, size: size, key: key}, true
}

// shouldRequestAck reports whether a packet of the given size should request an immediate
// acknowledgement. Probes always do. So do keep-alives and overdue rows, because a delay would wake
// two idle members again. Other packets do so only while at least half of the congestion window is in
// flight, and then once for each third of a window sent. Without a request, the peer sends the
// acknowledgement with its next packet or after ackDelay.
//
// A sender that has filled its window stops until an ack arrives. The initial window holds fewer than
// ackEvery full packets, so a peer with nothing to send would let it wait for the whole ackDelay.
func (l *link) shouldRequestAck(now int64, size int) bool {
	l.bytesSinceAckNow += uint64(size)
	w := l.window()
	isProbe := l.phase != phaseUp || l.ptoProbes > 0 || l.keepAliveDueSoon(now) || l.rowAcks.overdue
	l.rowAcks.overdue = false
	windowFilling := l.bytesSinceAckNow >= w/3 && l.cc.inFlight+uint64(size) >= w/2
	if !isProbe && !windowFilling {
		return false
	}

	l.bytesSinceAckNow = 0
	return true
}
