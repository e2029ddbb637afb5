package reach

import (
	"cmp"
	"time"
)

const (
	// LossThreshold: one datagram in so many is sent again on a fabric that may work badly.
	LossThreshold = 16
	// LossTolerance is for how long it does so before another one is tried: less by as much as more
	// datagrams are lost, but Still at least, which is enough for a fabric that was left for that
	// before. Probation is for how long the other one is tried; it is over after Early if it is a
	// failure.
	LossTolerance    = 2 * time.Second
	MinLossTolerance = 400 * time.Millisecond
	TrialDuration    = 1500 * time.Millisecond
	TrialAbortAfter  = 400 * time.Millisecond
	// TrialBackoff is how long a fabric is left alone after a trial, the first time; that doubles
	// up to RestMost.
	TrialBackoff    = 5 * time.Second
	MaxTrialBackoff = 5 * time.Minute
	// AckTimeout is how long, besides round trips, a fabric may owe an ack while the next one
	// acks.
	AckTimeout = 80 * time.Millisecond
)

// Sample is what a fabric did for a peer in the time since the sample before.
type Sample struct {
	Span   time.Duration
	Frames uint64 // that were acked
	// Sent and Again are datagrams, and those of them that were sent once more.
	Sent, Retransmitted uint64
	// RTT is the round trip of the link alone; 0: unknown.
	RTT time.Duration
}

// trial compares fabrics by how many frames they carry for the same raft: who waits for
// acks sends more of them where they come sooner.
type trial struct {
	lossySince    time.Duration // since when the preferred fabric loses much; 0: it does not
	sent          uint64        // datagrams meanwhile, and
	retransmitted uint64        // those that were sent once more
	preferred     throughput    // of it meanwhile
	active        bool          // another fabric is used instead,
	proven        bool          // and was better
	began         time.Duration
	alternative   throughput
	backoff       time.Duration
	notBefore     time.Duration // no trial before
	justReturned  bool          // the other fabric was better until a moment ago
}

// throughput is frames in a time.
type throughput struct {
	frames uint64
	span   time.Duration
}

func (v *throughput) add(s *Sample) {
	v.frames += s.Frames
	v.span += s.Span
}

// percentOf compares v with w.
func (v throughput) percentOf(w throughput) float64 {
	if w.frames == 0 {
		return 1000
	}
	return 100 * (float64(v.frames) / max(v.span.Seconds(), 1e-9)) / (float64(w.frames) / max(w.span.Seconds(), 1e-9))
}

// Sample takes what the route has done. It may change the route.
func (p *Peer) Sample(now time.Duration, fabric int, s Sample) {
	if s.RTT > 0 {
		p.minRTT = min(cmp.Or(p.minRTT, s.RTT), s.RTT)
		p.queueDelay = s.RTT - p.minRTT
	}
	if fabric != p.Route() {
		return
	}
	t := &p.trial
	switch {
	case t.proven: // until its time is over
	case t.active:
		t.alternative.add(&s)
		better := t.alternative.percentOf(t.preferred)
		switch {
		case t.alternative.span >= TrialAbortAfter && better < 50, t.alternative.span >= TrialDuration && better < 125:
			t.end(now)
		case t.alternative.span >= TrialDuration:
			t.proven = true
		}
	case s.Frames == 0 || s.Retransmitted*LossThreshold <= s.Sent:
		t.lossySince, t.preferred, t.justReturned = 0, throughput{}, t.justReturned && s.Frames == 0
		if now-t.began >= 2*t.backoff+TrialDuration { // it has worked well for as long again
			t.backoff = 0
		}
	default:
		if t.lossySince == 0 {
			t.lossySince, t.sent, t.retransmitted = now-s.Span, 0, 0
		}
		t.preferred.add(&s)
		if t.sent, t.retransmitted = t.sent+s.Sent, t.retransmitted+s.Retransmitted; now-t.lossySince >= t.lossTolerance() && now >= t.notBefore && p.nextDirect(fabric) != None {
			t.begin(now)
		}
	}
	p.choose(now)
}

// lossTolerance is for how long the preferred fabric may lose as much as it does.
func (t *trial) lossTolerance() time.Duration {
	if t.justReturned {
		return MinLossTolerance
	}
	return max(time.Duration(float64(LossTolerance)*float64(t.sent)/float64(t.retransmitted*LossThreshold)), MinLossTolerance)
}

// CheckAckTimeout is told since when the route owes an ack, and when any other direct fabric acked last. A
// fabric that is silent while another one works is left at once: its port takes its time to
// find it down, as all may be silent for a moment.
func (p *Peer) CheckAckTimeout(now, since, other time.Duration) {
	t := &p.trial
	if route := p.Route(); route == None || p.fabrics[route].Relay || t.active || p.nextDirect(route) == None ||
		now-since < AckTimeout+queueFactor*(p.minRTT+p.queueDelay) || other < since {
		return
	}
	t.preferred = throughput{}
	t.begin(now)
	p.choose(now)
}

func (t *trial) begin(now time.Duration) {
	t.active, t.proven, t.began, t.alternative = true, false, now, throughput{}
	t.backoff = min(max(2*t.backoff, TrialBackoff), MaxTrialBackoff)
}

// end goes back to the preferred fabric.
func (t *trial) end(now time.Duration) {
	t.active, t.proven, t.lossySince, t.preferred, t.notBefore, t.justReturned = false, false, 0, throughput{}, now+t.backoff, false
}

// prefer is the fabric to use instead of the preferred one, or that.
func (t *trial) prefer(now time.Duration, p *Peer, preferred int) int {
	if !t.active {
		return preferred
	}
	other := p.nextDirect(preferred)
	if other == None || now-t.began >= t.backoff {
		proven := t.proven
		t.end(now)
		t.notBefore, t.justReturned = 0, proven // if it still works badly it is left again, for longer
		return preferred
	}
	return other
}
