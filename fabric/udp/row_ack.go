package udp

import "time"

const (
	// rowAckTimeout is how long the link waits for a newer row before it retransmits an
	// unacknowledged row with a request for an acknowledgement. It equals the minimum probe
	// timeout, so a lost row is recovered as quickly as any other lost packet.
	rowAckTimeout = maxAckDelay + timerGranularity
	// slowRowAckTimeout replaces rowAckTimeout when rows are sent regularly but at a low rate, as
	// they are by idle members. The rate counts as low if the last slowStreamRows rows were on
	// average more than rowAckTimeout apart, but never more than slowRowAckTimeout. The average is
	// used because single intervals vary. For example, an idle follower sends both periodic rows
	// and replies to heartbeats, and sometimes two rows coincide.
	slowRowAckTimeout = 200 * time.Millisecond
	slowStreamRows    = 8
	// At least one in every rowAckEvery rows requests an acknowledgement, so that a link that sends
	// nothing else still measures the RTT and detects losses (RFC 9000 §13.2.4).
	rowAckEvery = 16
)

// rowAckPolicy decides which rows request an acknowledgement. When rows are sent steadily, each row
// supersedes the previous row, so retransmission is unnecessary, and acknowledging every row would
// cost a datagram and several context switches. A row therefore requests an acknowledgement only if
// it follows a pause or if no newer row follows it in time. The threshold for both is
// rowAckTimeout, or slowRowAckTimeout if rows are sent at a low rate.
type rowAckPolicy struct {
	sentAt       int64  // when the last row was sent
	deadline     int64  // when to retransmit a row that requested no ack, or farFuture
	row          uint64 // version counter (link.row.seq) of the row that waits for deadline
	packet       uint64 // number of the packet that carried that row
	sinceRequest int    // rows sent since one last requested an acknowledgement
	regular      int    // rows sent since the last pause longer than slowRowAckTimeout
	avgInterval  int64  // moving average of the time between rows, capped at slowRowAckTimeout
	overdue      bool   // the next ack-eliciting packet follows an expired deadline
}

// slow reports whether rows are being sent regularly but at a low rate, as on an idle member.
func (r *rowAckPolicy) slow() bool {
	return r.regular >= slowStreamRows && r.avgInterval > int64(rowAckTimeout)
}

// shouldRequest reports whether a row should request an acknowledgement. It applies only if nothing
// else in the same packet requires one.
func (r *rowAckPolicy) shouldRequest(now int64) bool {
	pause := now - r.sentAt
	if r.sinceRequest >= rowAckEvery-1 || pause > int64(slowRowAckTimeout) {
		return true
	}
	return pause > int64(rowAckTimeout) && !r.slow()
}

// onRowSent records that the packet being built in w carries a row, and appends a ping chunk if the
// row should request an acknowledgement. w must have space for the ping.
func (l *link) onRowSent(now int64, w []byte, rec *sentPacket) []byte {
	if !rec.inFlight && (l.keepAliveDueSoon(now) || l.rowAcks.shouldRequest(now)) {
		w = append(w, chunkPing)
		rec.inFlight = true
	}
	l.rowAcks.measureRate(now)
	l.rowAcks.sent(now, rec.row, l.sent.next(), rec.inFlight)
	return w
}

// measureRate records the time at which a row is sent. It must be called before sent.
func (r *rowAckPolicy) measureRate(now int64) {
	pause := now - r.sentAt
	r.sentAt = now
	r.avgInterval += (min(pause, int64(slowRowAckTimeout)) - r.avgInterval) / slowStreamRows
	r.regular++
	if pause > int64(slowRowAckTimeout) {
		r.regular = 0
	}
}

// sent records that a row was sent in the given packet. asked reports whether the packet is
// ack-eliciting.
func (r *rowAckPolicy) sent(now int64, row, packet uint64, asked bool) {
	if asked {
		// Ordinary loss detection covers this packet.
		r.deadline = farFuture
		r.sinceRequest = 0
		return
	}

	r.deadline = now + int64(rowAckTimeout)
	r.row = row
	r.packet = packet
	if r.slow() {
		r.deadline = now + int64(slowRowAckTimeout)
	}
	r.sinceRequest++
}

// requestNext makes the next row request an acknowledgement.
func (r *rowAckPolicy) requestNext() {
	r.deadline = farFuture
	r.sinceRequest = rowAckEvery
	r.regular = 0
}

// onRowsAcked records that the rows in packets lo to hi have arrived. It takes a range of an ack
// chunk, because a packet that carries only a row is not in flight and never reaches onPacketAcked.
func (l *link) onRowsAcked(lo, hi uint64) {
	l.row.acked = max(l.row.acked, l.rowAcks.covered(lo, hi))
	l.rowsOut.acked(lo, hi)
}

// covered handles an ack for packets lo to hi. If that range includes the packet that carried the
// last row sent without an ack request, covered cancels that row's retransmission and returns
// its version counter (link.row.seq). Otherwise it returns 0.
func (r *rowAckPolicy) covered(lo, hi uint64) uint64 {
	if r.deadline == farFuture || r.packet < lo || r.packet > hi {
		return 0
	}
	r.deadline = farFuture
	return r.row
}

// retransmitRow queues the newest row again, with a request for an acknowledgement, if it was
// neither acknowledged nor superseded in time.
func (l *link) retransmitRow(now int64) {
	if now < l.rowAcks.deadline {
		return
	}

	l.rowAcks.requestNext()
	if l.row.sent > l.row.acked {
		l.row.sent = l.row.acked
		l.row.dueAt = now
		l.rowAcks.overdue = true
	}
}
