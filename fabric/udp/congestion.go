package udp

import "time"

// Congestion control is NewReno as RFC 9002 §7 has it: slow start, one halving
// per round trip with losses, congestion avoidance, persistent congestion. It
// takes its share of a bottleneck next to TCP and never collapses it.
// CUBIC (RFC 9438) would fill long fat paths faster; members of one raft group
// are seldom that far apart, and NewReno is far easier to test exhaustively.

const (
	// initialWindow of RFC 9002 §7.2, for a datagram of minDatagram.
	initialWindow = 10 * minDatagram
	// burstRTT: the receiver's socket buffer must hold what comes while its
	// reader is not scheduled. That is taken to be at most a millisecond, so
	// its statement bounds the bytes in flight per millisecond of path.
	burstRTT = time.Millisecond
	// slowStartMaxDelay: from this much above the least round trip on the path has a queue,
	// and slow start would only make it longer.
	slowStartMaxDelay = 25 * time.Millisecond
	// pacingGranularity is the finest interval at which a paced sender is woken.
	pacingGranularity = 2 * time.Millisecond
	// minPacedRTT: shorter round trips are clocked by acknowledgements alone.
	minPacedRTT = 500 * time.Microsecond
	// maxPacingRTTFactor bounds the round trip that pacing assumes by the least one.
	maxPacingRTTFactor = 8
)

// newReno counts bytes of datagrams in flight.
type newReno struct {
	window   uint64
	ssthresh uint64 // slow start threshold
	inFlight uint64
	// recoveryStart: losses of packets sent before it belong to an event that was
	// answered already.
	recoveryStart   int64
	maxDatagramSize uint64                        // the path's datagram size
	bytesAcked      uint64                        // bytes acknowledged towards the next segment of growth
	queueDetected   bool                          // by startQueue
	windowLimited   bool                          // the window was full when last sending: only then it grows (§7.8)
	beforeLoss      struct{ window, slow uint64 } // the last loss

	budget   uint64 // pacing: bytes that may be sent now
	budgetAt int64
}

func (c *newReno) init() {
	c.window, c.ssthresh, c.maxDatagramSize = initialWindow, ^uint64(0), minDatagram
	c.recoveryStart, c.bytesAcked, c.queueDetected, c.windowLimited, c.budgetAt = -1, 0, false, false, 0
}

// inSlowStart: slow start. It pauses while there is a queue, much as in RFC 9406: doubling
// would fill it, and urgent frames wait there.
func (c *newReno) inSlowStart() bool { return c.window < c.ssthresh && !c.queueDetected }

func (c *newReno) minWindow() uint64 { return 2 * c.maxDatagramSize }

func (c *newReno) onSent(size uint64) {
	c.inFlight += size
	c.budget -= min(c.budget, size)
}

// onAcked takes an acknowledged packet that was sent at sentAt.
func (c *newReno) onAcked(size uint64, sentAt int64, ceiling uint64) {
	c.inFlight -= min(c.inFlight, size)
	if sentAt <= c.recoveryStart || !c.windowLimited || c.window >= ceiling {
		return
	}
	if c.inSlowStart() {
		c.window += size
		return
	}
	if c.bytesAcked += size; c.bytesAcked >= c.window {
		c.bytesAcked -= c.window
		c.window += c.maxDatagramSize
	}
}

// discard takes a packet out of the account without a conclusion.
func (c *newReno) discard(size uint64) { c.inFlight -= min(c.inFlight, size) }

// onLoss answers a loss; the newest packet lost was sent at sentAt.
func (c *newReno) onLoss(sentAt, now int64) {
	if sentAt <= c.recoveryStart {
		return
	}
	c.beforeLoss.window, c.beforeLoss.slow = c.window, c.ssthresh
	c.recoveryStart, c.bytesAcked = now, 0
	c.ssthresh = max(c.window/2, c.minWindow())
	c.window = c.ssthresh
}

// undoLoss: what was taken for lost has come after all.
func (c *newReno) undoLoss() {
	c.window, c.ssthresh = max(c.window, c.beforeLoss.window), max(c.ssthresh, c.beforeLoss.slow)
	c.recoveryStart = -1
}

// onPersistentCongestion answers persistent congestion (§7.6.2).
func (c *newReno) onPersistentCongestion() {
	c.window, c.recoveryStart, c.bytesAcked = c.minWindow(), -1, 0
}

// pacingRate is how many bytes a paced sender sends in a nanosecond: 5/4 of the window per
// round trip (§7.7), and twice the window in slow start, as Linux does for TCP: what the
// window lets go at once should not take most of a round trip to leave.
func (c *newReno) pacingRate(rtt int64, window uint64) float64 {
	if c.inSlowStart() {
		return float64(window) * 2 / float64(rtt)
	}
	return float64(window) * 1.25 / float64(rtt)
}

// refill computes the pacing budget, in bursts of at most what passes in paceGrain
// and at least the initial window or one datagram.
func (c *newReno) refill(now, rtt int64, window uint64, datagram int) {
	if rtt < int64(minPacedRTT) {
		c.budget = window
		return
	}
	rate := c.pacingRate(rtt, window)
	burst := max(uint64(rate*float64(pacingGranularity)), initialWindow, uint64(datagram))
	if c.budgetAt == 0 {
		c.budget = burst
	} else {
		c.budget = min(burst, c.budget+uint64(rate*float64(now-c.budgetAt)))
	}
	c.budgetAt = now
}

// pacingDelay is the time until want bytes, at most a datagram, may be sent.
func (c *newReno) pacingDelay(want uint64, rtt int64, window uint64) int64 {
	if c.budget >= want || rtt < int64(minPacedRTT) {
		return 0
	}
	return int64(float64(want-c.budget)/c.pacingRate(rtt, window)) + 1
}
