package udp

// A receiver does not advertise new credit of less than 1/creditGranularity of the window.
// minFlowWindow ensures that the largest frame still fits.
const creditGranularity = 64

// onWindow processes a window chunk, in which the peer advertises its flow control limits. A limit
// that is lower than the current one is ignored.
func (l *link) onWindow(b []byte) {
	limits, burst := parseWindow(b)
	for i, limit := range limits {
		l.out[i].limit = max(l.out[i].limit, limit)
	}
	l.peerBurst = uint64(burst)
	l.peerWindowKnown = true
}

// release records that the handler has finished with the collected events, and schedules a window
// update if enough buffer space became free.
func (l *link) release(now int64) {
	for i := range l.in {
		in := &l.in[i]
		in.release()

		// The sender may soon need a large amount of credit. A small amount can wait for a packet
		// that is sent anyway.
		switch owed := in.ungranted(); {
		case owed >= in.window/4:
			l.credit.dueAt = min(l.credit.dueAt, now)
		case owed >= in.window/creditGranularity:
			l.credit.dueAt = min(l.credit.dueAt, now+int64(ackDelay))
		}
	}
}

func (l *link) shouldGrantCredit() bool {
	for i := range l.in {
		if in := &l.in[i]; in.ungranted() >= in.window/creditGranularity {
			return true
		}
	}
	return false
}

// setBurst sets the peer's share of the local socket buffer, and schedules a window update if the
// share has changed.
func (l *link) setBurst(now int64, burst uint32) {
	if l.cfg.burst != burst {
		l.cfg.burst = burst
		l.credit.dueAt = min(l.credit.dueAt, now+int64(ackDelay))
	}
}
