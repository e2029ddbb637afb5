package udp

import "time"

const (
	// rowAckTimeout is how long a row travels without a word on whether it came: a
	// newer one replaces it, and only the newest is wanted. It is the least probe
	// timeout, which would otherwise be the first to notice that it was lost.
	rowAckTimeout = maxAckDelay + timerGranularity
	// slowRowAckTimeout and rowRegular: so many rows without a longer pause between two of
	// them, and on average more than rowAskAfter apart, are a slow stream, as idle
	// members have, and the next row is waited for as long. Single pauses say little:
	// an idle follower's rows are beats and answers to heartbeats, now and then two at
	// once.
	slowRowAckTimeout = 200 * time.Millisecond
	slowStreamRows    = 8
	// rowAckEvery: one row in so many asks for an acknowledgement in any case, so
	// that what only sends rows has round trips measured and losses noticed (RFC
	// 9000 §13.2.4).
	rowAckEvery = 16
)

// rowAckPolicy decides which rows ask for an acknowledgement: those after which no
// newer one follows for rowAskAfter, or that come after a pause of it; in a slow
// stream both are rowPause. A stream of rows is its own retransmission;
// acknowledged one by one it costs the peer a datagram for each and both a few
// switches between threads.
type rowAckPolicy struct {
	sentAt       int64  // when the last row was sent
	deadline     int64  // when the row that asked for nothing has to be sent again; farFuture: not
	row          uint64 // that row
	packet       uint64 // the number of its packet
	sinceRequest int    // rows since the last that asked
	regular      int    // rows since the last longer pause
	avgInterval  int64  // how far apart rows are on average, rowPause at most
}

// slow reports whether rows come regularly and seldom.
func (r *rowAckPolicy) slow() bool {
	return r.regular >= slowStreamRows && r.avgInterval > int64(rowAckTimeout)
}

// shouldRequest decides for a row that leaves in a packet of its own.
func (r *rowAckPolicy) shouldRequest(now int64) bool {
	pause := now - r.sentAt
	return r.sinceRequest >= rowAckEvery-1 || pause > int64(slowRowAckTimeout) || pause > int64(rowAckTimeout) && !r.slow()
}

// onRowSent decides whether the packet that w becomes, with the row in it, asks
// for an acknowledgement. There is room for a ping.
func (l *link) onRowSent(now int64, w []byte, rec *sentPacket) []byte {
	if !rec.inFlight && l.rowAcks.shouldRequest(now) {
		w, rec.inFlight = append(w, chunkPing), true
	}
	l.rowAcks.sent(now, rec.row, l.sent.next(), rec.inFlight)
	return w
}

// sent notes how a row has left.
func (r *rowAckPolicy) sent(now int64, row, packet uint64, asked bool) {
	pause := now - r.sentAt
	r.sentAt = now
	r.avgInterval += (min(pause, int64(slowRowAckTimeout)) - r.avgInterval) / slowStreamRows
	if r.regular++; pause > int64(slowRowAckTimeout) {
		r.regular = 0
	}
	if asked {
		r.deadline, r.sinceRequest = farFuture, 0
		return
	}
	r.deadline, r.row, r.packet = now+int64(rowAckTimeout), row, packet
	if r.slow() {
		r.deadline = now + int64(slowRowAckTimeout)
	}
	r.sinceRequest++
}

// requestNext has the next row ask.
func (r *rowAckPolicy) requestNext() {
	r.deadline, r.sinceRequest, r.regular = farFuture, rowAckEvery, 0
}

// covered returns the row that a range of acknowledged packets confirms although
// it did not ask; 0: none.
func (r *rowAckPolicy) covered(lo, hi uint64) uint64 {
	if r.deadline == farFuture || r.packet < lo || r.packet > hi {
		return 0
	}
	r.deadline = farFuture
	return r.row
}

// retransmitRow has the newest row sent again, with the wish for an acknowledgement,
// if nothing newer has replaced it in time.
func (l *link) retransmitRow(now int64) {
	if now < l.rowAcks.deadline {
		return
	}
	l.rowAcks.requestNext()
	if l.rowSent > l.rowAcked {
		l.rowSent, l.rowAt = l.rowAcked, now
	}
}
