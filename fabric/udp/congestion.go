package udp

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// Congestion control is NewReno as specified in RFC 9002 §7, with slow start, congestion avoidance,
// at most one window reduction per round trip, and persistent congestion. It shares a bottleneck
// fairly with TCP. CUBIC (RFC 9438) would fill paths with a large bandwidth-delay product faster,
// but the members of a Raft group are rarely that far apart, and NewReno is much easier to test
// exhaustively.

const (
	// initialWindow is the initial congestion window for datagrams of minDatagram bytes (RFC 9002
	// §7.2).
	initialWindow = 10 * minDatagram
	// burstRTT is the longest time that the peer's reader goroutine is assumed to wait for a CPU.
	// The peer's socket buffer must hold everything that arrives meanwhile, so a sender limits its
	// bytes in flight to
	//
	//	peer's buffer size * max(1, minimum RTT / burstRTT)
	burstRTT = time.Millisecond
	// slowStartMaxDelay is the queueing delay (smoothed RTT minus minimum RTT) above which slow
	// start pauses, because a larger window would only lengthen the queue.
	slowStartMaxDelay = 25 * time.Millisecond
	// pacingGranularity is the shortest interval at which a paced sender is woken.
	pacingGranularity = 2 * time.Millisecond
	// minPacedRTT is the RTT below which pacing is disabled, so that only the congestion window
	// limits the sender.
	minPacedRTT = 500 * time.Microsecond
	// maxPacingRTTFactor caps the RTT used for pacing at this multiple of the minimum RTT.
	maxPacingRTTFactor = 8
	// pacingGain and slowStartPacingGain are the pacing rates in windows per round trip.
	pacingGain          = 1.25
	slowStartPacingGain = 2
	// windowCeilingFactor is the multiple of peerBufferLimit at which the congestion window stops
	// growing. A sender that the peer's buffer limits sees no loss, so its window would otherwise
	// grow forever, and halving it would no longer slow the sender down.
	windowCeilingFactor = 2
	// minDatagramsPerWindow is the number of datagrams that should fit in the window, so that
	// acknowledgements keep arriving even if one datagram is dropped.
	minDatagramsPerWindow = 4
	// batchesPerWindow is the number of batches into which a link divides its window once it has seen
	// congestion. minBatchLimit is the number of datagrams that a batch may always hold.
	batchesPerWindow = 8
	minBatchLimit    = 2
	// blackHolePTOs is the number of consecutive probe timeouts after which the link suspects that
	// the path drops large datagrams.
	blackHolePTOs = 2
)

// newReno is the congestion controller and pacer of one link. All sizes are in bytes.
type newReno struct {
	window   uint64 // congestion window; link.window also applies the peer's limit
	ssthresh uint64 // slow start threshold; unlimited until the first loss
	inFlight uint64 // can exceed window, after a reduction or through packets that are exempt from it
	// recoveryStart is when the current recovery period began, or noTime. The loss of a packet sent
	// before that time does not reduce the window again.
	recoveryStart   int64
	maxDatagramSize uint64 // datagram size of the path
	bytesAcked      uint64 // bytes acknowledged since congestion avoidance last grew the window
	queueDetected   bool   // queueing delay exceeds slowStartMaxDelay
	// windowLimited is set if the congestion window limited the last send. The window grows only
	// while this is true (RFC 9002 §7.8).
	windowLimited bool
	// beforeLoss is the state before the last reduction, for undoLoss.
	beforeLoss struct {
		window uint64
		slow   uint64 // slow start threshold
	}

	budget   uint64 // bytes that the pacer allows now
	budgetAt int64  // when refill last added to budget, or 0
}

// init returns to slow start with the initial window. It keeps inFlight, because the packets that it
// counts are still tracked and will be subtracted when they leave flight.
func (c *newReno) init() {
	c.window = initialWindow
	c.ssthresh = ^uint64(0)
	c.maxDatagramSize = minDatagram
	c.recoveryStart = noTime
	c.bytesAcked = 0
	c.queueDetected = false
	c.windowLimited = false
	c.budgetAt = 0
}

// inSlowStart reports whether the window is in slow start. Much as in HyStart++ (RFC 9406), slow
// start pauses while the path has a queue, because doubling the window would fill the queue and
// delay urgent frames.
func (c *newReno) inSlowStart() bool {
	return c.window < c.ssthresh && !c.queueDetected
}

// onRTTSample pauses or resumes slow start according to the queueing delay in the new estimate.
func (c *newReno) onRTTSample(rtt *rttEstimate) {
	c.queueDetected = rtt.smoothed-rtt.min > int64(slowStartMaxDelay)
}

func (c *newReno) minWindow() uint64 {
	return 2 * c.maxDatagramSize
}

// batchLimit returns the number of datagrams that one batch may hold. It is maxSegments until the
// first loss.
//
// A queueing discipline treats a batch as one packet, and drops all of it if it does not fit. With a
// small window, each overflow would then cost a third of the window instead of a datagram or two, and a
// path that is merely saturated would look lossy. Linux also shrinks the batches of slow TCP connections.
func (c *newReno) batchLimit() int {
	datagrams := max(c.window, c.ssthresh) / c.maxDatagramSize
	return int(min(max(datagrams/batchesPerWindow, minBatchLimit), maxSegments))
}

func (c *newReno) onSent(size uint64) {
	c.inFlight += size
	c.budget -= min(c.budget, size)
}

// onAcked records the acknowledgement of a packet that was sent at sentAt. The window stops growing
// once it reaches ceiling.
func (c *newReno) onAcked(size uint64, sentAt int64, ceiling uint64) {
	c.inFlight -= min(c.inFlight, size)

	// A packet that was sent before the last reduction says nothing about the reduced window (RFC
	// 9002 §7.3.2). Nor does one from a sender that leaves its window unused (§7.8): an hour of
	// heartbeats would build up a window that the path has never carried, and the next large
	// transfer would flood the path.
	if sentAt <= c.recoveryStart || !c.windowLimited || c.window >= ceiling {
		return
	}

	if c.inSlowStart() {
		c.window += size
		return
	}

	// Congestion avoidance adds one datagram for each window of acknowledged bytes.
	c.bytesAcked += size
	if c.bytesAcked >= c.window {
		c.bytesAcked -= c.window
		c.window += c.maxDatagramSize
	}
}

// discard removes a packet from the bytes in flight without changing the window.
func (c *newReno) discard(size uint64) {
	c.inFlight -= min(c.inFlight, size)
}

// onLoss halves the window, unless it was already reduced in this round trip. sentAt is the send
// time of the newest lost packet.
func (c *newReno) onLoss(sentAt, now int64) {
	// A reduction takes a round trip to show. If ten packets of one window are dropped and ten acks
	// reveal them one by one, halving each time would answer one overflow ten times (RFC 9002 §7.3.2).
	if sentAt <= c.recoveryStart {
		return
	}

	c.beforeLoss.window = c.window
	c.beforeLoss.slow = c.ssthresh
	c.recoveryStart = now
	c.bytesAcked = 0
	c.ssthresh = max(c.window/2, c.minWindow())
	c.window = c.ssthresh
}

// undoLoss reverts the last window reduction after the loss turned out to be spurious. It keeps a
// window that has meanwhile grown past the old one, and ends recovery, so that a real loss from the
// same round trip still reduces the window.
func (c *newReno) undoLoss() {
	c.window = max(c.window, c.beforeLoss.window)
	c.ssthresh = max(c.ssthresh, c.beforeLoss.slow)
	c.recoveryStart = noTime
}

// onPersistentCongestion reduces the window to its minimum (RFC 9002 §7.6.2). It keeps ssthresh, so
// slow start leads back to the window that onLoss chose.
func (c *newReno) onPersistentCongestion() {
	c.window = c.minWindow()
	c.recoveryStart = noTime
	c.bytesAcked = 0
}

// pacingRate returns the sending rate in bytes per nanosecond, which is 5/4 of the window per round
// trip (RFC 9002 §7.7). In slow start the rate is twice the window per round trip, as in Linux TCP,
// so that pacing does not delay a full window by most of a round trip.
func (c *newReno) pacingRate(rtt int64, window uint64) float64 {
	if c.inSlowStart() {
		return float64(window) * slowStartPacingGain / float64(rtt)
	}
	return float64(window) * pacingGain / float64(rtt)
}

// refill updates the pacing budget. The budget is capped at the bytes that the pacing rate allows
// in pacingGranularity, but the cap is never less than the initial window or one datagram.
//
// Without the cap, an idle link would save up enough budget to send a whole window at once. With a
// cap below one datagram, pacingDelay would never let that datagram go.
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

// pacingDelay returns how long the sender must wait before it may send want bytes. want must not
// exceed one datagram.
func (c *newReno) pacingDelay(want uint64, rtt int64, window uint64) int64 {
	if c.budget >= want || rtt < int64(minPacedRTT) {
		return 0
	}

	// Round up, so that the budget suffices when the timer fires.
	return int64(float64(want-c.budget)/c.pacingRate(rtt, window)) + 1
}

// window returns the maximum number of bytes that may be in flight.
func (l *link) window() uint64 {
	w := l.cc.window
	if c := l.peerBufferLimit(); c < w {
		w = c
	}
	return max(w, minDatagram)
}

// peerBufferLimit returns the number of bytes in flight that the peer's socket buffer can absorb.
// See burstRTT.
func (l *link) peerBufferLimit() uint64 {
	return l.peerBurst * uint64(max(int64(burstRTT), l.rtt.min)) / uint64(burstRTT)
}

// datagramSize returns the maximum size of the next datagram.
func (l *link) datagramSize() int {
	// If the path MTU has shrunk, full-size probes vanish like the packets before them. No ack
	// arrives, so no loss is detected, and mtuSearch never learns of the black hole. A small probe
	// gets through, and its ack reveals the losses.
	if l.ptoCount >= blackHolePTOs {
		return minDatagram
	}
	return min(l.mtu.size, max(minDatagram, int(l.window()/minDatagramsPerWindow)))
}

// sendBudget returns the size of the largest datagram with data that congestion control and pacing
// allow now, or 0 if they allow none.
func (l *link) sendBudget(now int64) int {
	n := l.computeSendBudget(now)
	l.blocked = n == 0
	return n
}

func (l *link) computeSendBudget(now int64) int {
	l.paceAt = 0
	if l.phase != phaseUp || l.sent.full() {
		return 0
	}

	size := l.datagramSize()
	queued := l.queuedBytes()
	if l.ptoProbes > 0 {
		// A probe after a timeout is exempt from congestion control (RFC 9002 §7.5). If a whole window
		// was dropped, the window stays full until the probe's ack shows that those packets are lost.
		return size
	}

	// Wait until the congestion window has space for a full datagram, or for all queued data. Filling
	// every small gap would produce small packets, whose acks again free only small gaps. If a row is
	// due, minDatagram bytes of space are enough.
	want := int(min(uint64(size), queued+overhead+streamHeaderLen*fabric.Lanes))
	if l.rowDue(now) {
		want = min(want, minDatagram)
	}
	window := l.window()
	l.cc.windowLimited = l.cc.windowLimited && queued > 0
	if free := int(window - min(window, l.cc.inFlight)); free < size {
		if free < want {
			l.cc.windowLimited = queued > 0
			// With nothing in flight, no acknowledgement would ever open the window.
			if l.cc.inFlight > 0 {
				return 0
			}
		}
		size = max(free, minDatagram)
	}

	// A pause of the local process inflates the RTT samples, so use the lowest plausible RTT.
	// Pacing too fast is harmless because the congestion window still applies.
	rtt := min(l.rtt.smoothed, l.rtt.latest, maxPacingRTTFactor*l.rtt.min)
	l.cc.refill(now, rtt, window, size)
	if wait := l.cc.pacingDelay(uint64(min(want, size)), rtt, window); wait > 0 {
		if queued > 0 || l.rowPending() {
			l.paceAt = now + wait
		}
		return 0
	}
	return size
}
