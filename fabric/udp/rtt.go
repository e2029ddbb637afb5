package udp

import "time"

// Loss detection constants from RFC 9002.
const (
	packetThreshold    = 3                // initial reordering threshold (§6.1.1)
	maxPacketThreshold = 64               // upper limit of the adaptive reordering threshold
	timerGranularity   = time.Millisecond // kGranularity (§6.1.2)
	// initialRTT is assumed until the first sample. RFC 9002 §6.2.2 recommends 333ms for the
	// Internet, but cluster members are closer together, and an underestimate costs only one extra
	// probe.
	initialRTT = 100 * time.Millisecond
	// persistentFactor is kPersistentCongestionThreshold (§7.6.1).
	persistentFactor = 3
	// A sample moves the smoothed RTT and its variation by these fractions of the difference (§5.3).
	smoothedDivisor = 8
	varianceDivisor = 4
	// ptoVarianceFactor is the multiple of the RTT variation that a probe timeout allows (§6.2.1).
	ptoVarianceFactor = 4
	// timeThresholdNum/timeThresholdDen is kTimeThreshold, in round trips (§6.1.2).
	timeThresholdNum = 9
	timeThresholdDen = 8
)

// rttEstimate is the RTT estimator of RFC 9002 §5. All values are in nanoseconds.
//
// Invariant: all fields are 0 until the first sample. After it, 0 < min <= latest and min <= smoothed.
type rttEstimate struct {
	latest   int64 // last sample, including the peer's ack delay
	smoothed int64 // moving average, without the ack delay where that is plausible
	variance int64 // mean deviation from smoothed (rttvar), not its square
	min      int64 // lowest sample, including the ack delay, so the peer's claims cannot lower it (§5.2)
}

// sample updates the estimate with a measured RTT. delay is the acknowledgement delay that the peer
// reported.
func (r *rttEstimate) sample(rtt, delay int64) {
	rtt = max(rtt, 1) // A coarse clock can measure 0, which would mean that there is no sample.
	r.latest = rtt
	if r.smoothed == 0 {
		r.min = rtt
		r.smoothed = rtt
		r.variance = rtt / 2
		return
	}

	r.min = min(r.min, rtt)

	// Subtract the delay only if the result is not less than the minimum RTT (§5.3). A peer that
	// overstates its delay could otherwise make the path look faster than it has ever been.
	if rtt-delay >= r.min {
		rtt -= delay
	}
	r.variance += (abs(r.smoothed-rtt) - r.variance) / varianceDivisor
	r.smoothed += (rtt - r.smoothed) / smoothedDivisor
}

func abs(x int64) int64 {
	return max(x, -x)
}

// pto returns the probe timeout without backoff (RFC 9002 §6.2.1). It includes maxAckDelay, or on a
// fast path every ack that the peer delays would cause a probe.
func (r *rttEstimate) pto() int64 {
	if r.smoothed == 0 {
		return 2 * int64(initialRTT)
	}
	return r.smoothed + max(ptoVarianceFactor*r.variance, int64(timerGranularity)) + int64(maxAckDelay)
}

// lossDelay returns the time threshold for loss detection (RFC 9002 §6.1.2). It considers the latest
// sample because the average lags when the RTT jumps, and packets on their way would count as lost.
func (r *rttEstimate) lossDelay() int64 {
	rtt := max(r.smoothed, r.latest)
	return max(rtt*timeThresholdNum/timeThresholdDen, int64(timerGranularity))
}

// persistentDuration returns how long all packets must be lost to establish persistent congestion
// (RFC 9002 §7.6.1).
func (r *rttEstimate) persistentDuration() int64 {
	return r.pto() * persistentFactor
}
