package reach

import (
	"cmp"
	"time"
)

const (
	// LossShare: one datagram in so many is sent again on a fabric that may work badly.
	LossShare = 16
	// Patience is for how long it does so before another one is tried: less by as much as more
	// datagrams are lost, but Still at least, which is enough for a fabric that was left for that
	// before. Probation is for how long the other one is tried; it is over after Early if it is a
	// failure.
	Patience  = 2 * time.Second
	Still     = 400 * time.Millisecond
	Probation = 1500 * time.Millisecond
	Early     = 400 * time.Millisecond
	// Rest is how long a fabric is left alone after a trial, the first time; that doubles
	// up to RestMost.
	Rest     = 5 * time.Second
	RestMost = 5 * time.Minute
	// Silence is how long, besides round trips, a fabric may owe an ack while the next one
	// acks.
	Silence = 80 * time.Millisecond
)

// Sample is what a fabric did for a peer in the time since the sample before.
type Sample struct {
	Span   time.Duration
	Frames uint64 // that were acked
	// Sent and Again are datagrams, and those of them that were sent once more.
	Sent, Again uint64
	// RTT is the round trip of the link alone; 0: unknown.
	RTT time.Duration
}

// trial compares fabrics by how many frames they carry for the same raft: who waits for
// acks sends more of them where they come sooner.
type trial struct {
	bad    time.Duration // since when the preferred fabric loses much; 0: it does not
	sent   uint64        // datagrams meanwhile, and
	again  uint64        // those that were sent once more
	here   speed         // of it meanwhile
	on     bool          // another fabric is used instead,
	proven bool          // and was better
	began  time.Duration
	there  speed
	rest   time.Duration
	until  time.Duration // no trial before
	back   bool          // the other fabric was better until a moment ago
}

// speed is frames in a time.
type speed struct {
	frames uint64
	span   time.Duration
}

func (v *speed) add(s *Sample) {
	v.frames += s.Frames
	v.span += s.Span
}

// percentOf compares v with w.
func (v speed) percentOf(w speed) float64 {
	if w.frames == 0 {
		return 1000
	}
	return 100 * (float64(v.frames) / max(v.span.Seconds(), 1e-9)) / (float64(w.frames) / max(w.span.Seconds(), 1e-9))
}

// Sample takes what the route has done. It may change the route.
func (p *Peer) Sample(now time.Duration, fabric int, s Sample) {
	if s.RTT > 0 {
		p.shortest = min(cmp.Or(p.shortest, s.RTT), s.RTT)
		p.queued = s.RTT - p.shortest
	}
	if fabric != p.Route() {
		return
	}
	t := &p.trial
	switch {
	case t.proven: // until its time is over
	case t.on:
		t.there.add(&s)
		better := t.there.percentOf(t.here)
		switch {
		case t.there.span >= Early && better < 50, t.there.span >= Probation && better < 125:
			t.end(now)
		case t.there.span >= Probation:
			t.proven = true
		}
	case s.Frames == 0 || s.Again*LossShare <= s.Sent:
		t.bad, t.here, t.back = 0, speed{}, t.back && s.Frames == 0
		if now-t.began >= 2*t.rest+Probation { // it has worked well for as long again
			t.rest = 0
		}
	default:
		if t.bad == 0 {
			t.bad, t.sent, t.again = now-s.Span, 0, 0
		}
		t.here.add(&s)
		if t.sent, t.again = t.sent+s.Sent, t.again+s.Again; now-t.bad >= t.patience() && now >= t.until && p.after(fabric) != None {
			t.begin(now)
		}
	}
	p.choose(now)
}

// patience is for how long the preferred fabric may lose as much as it does.
func (t *trial) patience() time.Duration {
	if t.back {
		return Still
	}
	return max(time.Duration(float64(Patience)*float64(t.sent)/float64(t.again*LossShare)), Still)
}

// Owes is told since when the route owes an ack, and when any other direct fabric acked last. A
// fabric that is silent while another one works is left at once: its port takes its time to
// find it down, as all may be silent for a moment.
func (p *Peer) Owes(now, since, other time.Duration) {
	t := &p.trial
	if route := p.Route(); route == None || p.fabrics[route].Relay || t.on || p.after(route) == None ||
		now-since < Silence+queueFactor*(p.shortest+p.queued) || other < since {
		return
	}
	t.here = speed{}
	t.begin(now)
	p.choose(now)
}

func (t *trial) begin(now time.Duration) {
	t.on, t.proven, t.began, t.there = true, false, now, speed{}
	t.rest = min(max(2*t.rest, Rest), RestMost)
}

// end goes back to the preferred fabric.
func (t *trial) end(now time.Duration) {
	t.on, t.proven, t.bad, t.here, t.until, t.back = false, false, 0, speed{}, now+t.rest, false
}

// prefer is the fabric to use instead of the preferred one, or that.
func (t *trial) prefer(now time.Duration, p *Peer, preferred int) int {
	if !t.on {
		return preferred
	}
	other := p.after(preferred)
	if other == None || now-t.began >= t.rest {
		proven := t.proven
		t.end(now)
		t.until, t.back = 0, proven // if it still works badly it is left again, for longer
		return preferred
	}
	return other
}
