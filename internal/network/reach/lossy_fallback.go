package reach

import (
	"cmp"
	"time"
)

const (
	// lossThreshold defines a lossy fabric as one that retransmits more than one in lossThreshold
	// datagrams.
	lossThreshold = 16
	// maxLossTolerance is how long a fabric may be lossy before the next fabric is tried. The time
	// shrinks in proportion to the loss rate, down to minLossTolerance. The minimum also applies
	// right after returning from a fabric that performed better.
	//
	// trialDuration is how long traffic is moved to the next fabric to measure its throughput. If
	// that fabric achieves less than half the original throughput, the measurement ends after
	// trialAbortAfter.
	maxLossTolerance = 2 * time.Second
	minLossTolerance = 400 * time.Millisecond
	trialDuration    = 1500 * time.Millisecond
	trialAbortAfter  = 400 * time.Millisecond
	// trialBackoff is how long the route stays on the faster of two fabrics before their throughput
	// is compared again. It doubles with each comparison, up to maxTrialBackoff.
	trialBackoff    = 5 * time.Second
	maxTrialBackoff = 5 * time.Minute
)

// The throughput of the alternative fabric in a trial, as a percentage of the preferred fabric's.
const (
	abortPercent    = 50   // below this, the trial ends after trialAbortAfter
	winPercent      = 125  // from this on, the alternative is kept
	infinitePercent = 1000 // stands for a division by zero; must be at least winPercent
)

// Sample holds the measurements of one fabric's link to a peer over the interval Span.
type Sample struct {
	Span          time.Duration
	Frames        uint64 // frames acknowledged
	Sent          uint64 // datagrams sent
	Retransmitted uint64 // how many of them were retransmissions
	// RTT is the round-trip time of the link, or zero if unknown.
	RTT time.Duration
	// ControlRTT is that of the control stream, which is measured even if the link carries nothing.
	ControlRTT time.Duration
	// Outage is true if the interval overlaps an [Outage]. Its retransmissions then start no trial.
	Outage bool
}

// trial moves a peer's traffic from a lossy preferred fabric to the next fabric for a while, and
// compares their rates of acknowledged frames under the same workload. The rate is meaningful
// because a sender that waits for acks sends more frames when the acks arrive sooner.
//
// Loss alone is no reason to switch. If a network limits the rate of UDP, TCP does much better, but
// if it drops all packets alike, TCP may do worse. The retransmission counts look the same in both
// cases, so the only way to find out is to try.
//
// Invariant: proven implies active, and while active is set, backoff is between trialBackoff and
// maxTrialBackoff.
type trial struct {
	lossySince    time.Duration // when the preferred fabric became lossy, or zero
	sent          uint64        // datagrams sent since lossySince
	retransmitted uint64        // datagrams retransmitted since lossySince
	preferred     throughput    // throughput of the preferred fabric since lossySince
	active        bool          // the alternative fabric is in use
	proven        bool          // the alternative fabric performed better
	began         time.Duration // start of the latest trial
	alternative   throughput    // throughput of the alternative fabric during the trial
	backoff       time.Duration // how long the winner of the latest trial is kept, or zero
	notBefore     time.Duration // earliest time at which the alternative fabric may be tried again
	justReturned  bool          // the route has just returned from an alternative that performed better
}

// throughput is a number of frames acknowledged over an interval.
type throughput struct {
	frames uint64
	span   time.Duration
}

func (v *throughput) add(s *Sample) {
	v.frames += s.Frames
	v.span += s.Span
}

func (v throughput) perSecond() float64 {
	return float64(v.frames) / max(v.span.Seconds(), 1e-9)
}

// percentOf returns the rate of v as a percentage of the rate of w.
func (v throughput) percentOf(w throughput) float64 {
	if w.frames == 0 {
		return infinitePercent // Anything is better than a fabric that has stopped.
	}
	return 100 * v.perSecond() / w.perSecond()
}

// sample records a measurement of a fabric, and may change the route. Only the round-trip time is
// used from a fabric that is not the current route.
func (p *Peer) sample(now time.Duration, fabric int, s Sample) {
	if s.RTT > 0 {
		p.minRTT = min(cmp.Or(p.minRTT, s.RTT), s.RTT)
		p.queueDelay = s.RTT - p.minRTT
	}
	if fabric != p.Route() {
		return
	}

	t := &p.trial
	lossy := s.Frames > 0 && s.Retransmitted*lossThreshold > s.Sent
	switch {
	case t.proven:
	// The alternative fabric proved faster, so keep it until the backoff expires.
	case t.active:
		t.sampleAlternative(now, &s)
	case !lossy:
		t.sampleHealthy(now, &s)
	default:
		t.sampleLossy(now, &s)
		if t.isDue(now) && !s.Outage && p.nextDirect(fabric) != None {
			t.begin(now)
		}
	}
	p.choose(now)
}

// sampleAlternative records a sample during a trial, and decides the trial if it can.
func (t *trial) sampleAlternative(now time.Duration, s *Sample) {
	t.alternative.add(s)
	percent := t.alternative.percentOf(t.preferred)

	switch {
	case t.alternative.span >= trialAbortAfter && percent < abortPercent:
		t.end(now)
	case t.alternative.span < trialDuration:
		// It is too early to tell.
	case percent < winPercent:
		t.end(now)
	default:
		t.proven = true
	}
}

// sampleHealthy records a sample in which the preferred fabric was idle or lost little.
func (t *trial) sampleHealthy(now time.Duration, s *Sample) {
	t.lossySince = 0
	t.preferred = throughput{}

	// An idle fabric has not shown that it has recovered.
	if s.Frames > 0 {
		t.justReturned = false
	}

	// After two quiet backoff periods, further losses count as a new problem.
	if now-t.began >= 2*t.backoff+trialDuration {
		t.backoff = 0
	}
}

// sampleLossy records a sample in which the preferred fabric was lossy.
func (t *trial) sampleLossy(now time.Duration, s *Sample) {
	if t.lossySince == 0 {
		t.lossySince = now - s.Span
		t.sent = 0
		t.retransmitted = 0
	}

	t.preferred.add(s)
	t.sent += s.Sent
	t.retransmitted += s.Retransmitted
}

// isDue reports whether the preferred fabric has been lossy for long enough to try another.
func (t *trial) isDue(now time.Duration) bool {
	return now-t.lossySince >= t.lossTolerance() && now >= t.notBefore
}

// lossTolerance returns how long the preferred fabric may stay at its current loss rate before the
// next fabric is tried.
func (t *trial) lossTolerance() time.Duration {
	if t.justReturned {
		return minLossTolerance
	}

	// The tolerance is maxLossTolerance at a loss of 1 in 16, half of it at 1 in 8, and so on.
	// retransmitted is not zero, because a lossy sample has just been added.
	scaled := float64(maxLossTolerance) * float64(t.sent) / float64(t.retransmitted*lossThreshold)
	return max(time.Duration(scaled), minLossTolerance)
}

func (t *trial) begin(now time.Duration) {
	t.active = true
	t.proven = false
	t.began = now
	t.alternative = throughput{}
	t.backoff = min(max(2*t.backoff, trialBackoff), maxTrialBackoff)
}

// end stops using the alternative fabric and returns to the preferred one.
func (t *trial) end(now time.Duration) {
	*t = trial{began: t.began, backoff: t.backoff, notBefore: now + t.backoff}
}

// prefer returns the fabric to use: alternative, which may be None, while it is being tried or has
// proved faster, and preferred otherwise.
func (t *trial) prefer(now time.Duration, preferred, alternative int) int {
	if !t.active {
		return preferred
	}
	if alternative != None && now-t.began < t.backoff {
		return alternative
	}

	proven := t.proven
	t.end(now)

	// Skip the backoff. If the preferred fabric is still lossy, the alternative is soon tried again,
	// and for longer.
	t.notBefore = 0
	t.justReturned = proven
	return preferred
}
