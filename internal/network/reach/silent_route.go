package reach

import "time"

const (
	// ackTimeout is how long an ack may be outstanding on the current route while another fabric is
	// being acknowledged. A multiple of the round-trip time is added to it.
	ackTimeout = 80 * time.Millisecond
	// maxBusyAckTimeout bounds how far signs of a busy member extend that time.
	maxBusyAckTimeout = 500 * time.Millisecond
	// lateAckMemory is how long a late ack counts as such a sign.
	lateAckMemory = 10 * time.Second

	// answerRounds is how many rounds another fabric must answer before it replaces a silent route.
	answerRounds = 3
	// roundLength is the shortest duration of a round, in addition to the round-trip time. It exceeds the
	// time for which the stream delays its acks.
	roundLength = 30 * time.Millisecond
	// maxWatchedSilence bounds the time for which a silence keeps a timer running.
	maxWatchedSilence = time.Second
)

// A silence tells a route that drops everything from a member that is busy.
//
// One ack on another fabric proves nothing. When a busy member runs again, it reads its sockets in any
// order, and may stop again after the first. So each such ack begins a round in which the row is sent again.
// The route is at fault only if the other fabric keeps answering.
type silence struct {
	since    time.Duration // when the route began to wait for an ack
	length   time.Duration // as of the last observation
	overdue  bool          // broadcasts of the row also go over the stream
	answered int           // rounds that another fabric has answered
	roundAt  time.Duration // when the current round began
	checkAt  time.Duration // when the ports must be observed again, or 0
}

// A lateAck is the longest recent delay of an ack that did arrive.
type lateAck struct {
	delay time.Duration
	at    time.Duration
}

func (l *lateAck) update(now, delay time.Duration) {
	if delay >= l.delay || now-l.at > lateAckMemory {
		*l = lateAck{delay: max(delay, 0), at: now}
	}
}

// observeSilence switches to the next fabric if the route has stopped acknowledging while another fabric
// still works. This reacts faster than the port, which must tolerate a brief stall of all fabrics before it
// reports a link down.
func (r *Router) observeSilence(p *routedPeer, a *Activity) {
	// An ack that is outstanding on an earlier route says nothing about the current one.
	if a.Route != p.Route() {
		return
	}

	// A stream is also silent while the peer's handler is busy, which is no fault of the route.
	if a.Route != None && (r.cfg.Ports[a.Route].Stream || r.cfg.Ports[a.Route].Relay) {
		return
	}

	s := &p.silence
	if s.since != a.UnackedSince {
		p.lateAck.update(r.now, s.length-AckOverdueAfter-p.minRTT)
		*s = silence{since: a.UnackedSince, roundAt: a.UnackedSince}
	}
	if s.since == 0 {
		return
	}

	// Under load the peer waits longer for heartbeats, so their copies can wait too. Load alone is not
	// enough, because none of it may have reached the peer.
	s.length = r.now - s.since
	s.overdue = s.length > max(AckOverdueAfter, min(p.lateAck.delay, p.loadDelay/2))

	if !p.hasAlternative() || s.length <= AckOverdueAfter+p.minRTT {
		return
	}
	if s.checkAt <= r.now && s.length < maxWatchedSilence {
		s.checkAt = r.now + roundLength
	}

	round := roundLength + p.minRTT
	if !s.overdue || r.now < s.roundAt+round || a.AckedElsewhere <= s.roundAt {
		return
	}
	s.answered++

	// A busy member may also leave only the goroutine that reads the route waiting.
	ifBusy := min(max(p.loadDelay, ackTimeout+queueFactor*p.lateAck.delay), maxBusyAckTimeout)
	timeout := max(ackTimeout+queueFactor*p.RTT(), ifBusy)
	if s.answered < answerRounds || s.length < timeout {
		s.roundAt = r.now
		s.checkAt = r.now + round
		r.out.Broadcast = true
		return
	}

	// Against a throughput of zero, the alternative wins its trial.
	p.trial.preferred = throughput{}
	p.trial.begin(peerTime(r.now))
	p.choose(peerTime(r.now))
	r.reportRoute(p, CauseSilence)
}

// hasAlternative reports whether the route is the preferred direct fabric, and another one is up.
func (p *Peer) hasAlternative() bool {
	route := p.Route()
	direct := route != None && !p.fabrics[route].Relay
	return direct && !p.trial.active && p.nextDirect(route) != None
}
