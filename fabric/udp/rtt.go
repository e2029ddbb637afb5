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
type rttEstimate struct {
	latest   int64
	smoothed int64
	variance int64
	min      int64
}

// sample updates the estimate with a measured RTT. delay is the acknowledgement delay that the peer
// reported.
func (r *rttEstimate) sample(rtt, delay int64) {
	rtt = max(rtt, 1)
	r.latest = rtt
	if r.smoothed == 0 {
		r.min = rtt
		r.smoothed = rtt
		r.variance = rtt / 2
		return
	}

	r.min = min(r.min, rtt)
	// Subtract the delay only if the result is not less than the minimum RTT (§5.3).
	if rtt-delay >= r.min {
		rtt -= delay
	}
	r.variance += (abs(r.smoothed-rtt) - r.variance) / varianceDivisor
	r.smoothed += (rtt - r.smoothed) / smoothedDivisor
}

func abs(x int64) int64 {
	return max(x, -x)
}

// pto returns the probe timeout without backoff (RFC 9002 §6.2.1).
func (r *rttEstimate) pto() int64 {
	if r.smoothed == 0 {
		return 2 * int64(initialRTT)
	}
	return r.smoothed + max(ptoVarianceFactor*r.variance, int64(timerGranularity)) + int64(maxAckDelay)
}

// lossDelay returns the time threshold for loss detection (RFC 9002 §6.1.2).
func (r *rttEstimate) lossDelay() int64 {
	rtt := max(r.smoothed, r.latest)
	return max(rtt*timeThresholdNum/timeThresholdDen, int64(timerGranularity))
}

// persistentDuration returns how long all packets must be lost to establish persistent congestion
// (RFC 9002 §7.6.1).
func (r *rttEstimate) persistentDuration() int64 {
	return r.pto() * persistentFactor
}
