package stream

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// Unacknowledged data sits in kernel buffers, proxies and network queues, where it delays every
// later frame, however urgent. The windows of the append and bulk lanes therefore adapt to the
// link, using keep-alives to measure the queueing delay. The windows start small. They double when
// a keep-alive sent behind a full window is delayed by less than half of targetQueueDelay, and
// halve when a keep-alive is delayed by more than targetQueueDelay. A full window triggers a
// keep-alive unless one is outstanding, so a fast link reaches its full rate within a few round
// trips.
const (
	targetQueueDelay = 50 * time.Millisecond
	// A lane's current window is Queue.Window >> shift. startShift and maxShift are the initial and
	// the maximum value of shift.
	startShift = 6
	maxShift   = 8
)

// windowFloor is the size below which the send window of each lane never shrinks. The minimum
// windows together take 0.2s to transmit at 10 Mbit/s.
var windowFloor = [fabric.Lanes]int{fabric.LaneAppend: 2 * chunkLen, fabric.LaneBulk: chunkLen}

// windowState is the state of the window adaptation. It is guarded by sendConn.mu.
type windowState struct {
	shift int
	base  time.Duration // RTT without queueing
	idle  bool          // no data was unacknowledged when the last keep-alive was sent
	full  bool          // a window was full when the last keep-alive was sent
}

// setWindows sets the windows of the append and bulk lanes to Queue.Window >> shift, but not below
// windowFloor.
func (c *sendConn) setWindows(shift int) {
	if c.p.cfg.Bulk {
		return
	}

	c.windows.shift = min(max(shift, 0), maxShift)
	for lane, floor := range windowFloor {
		l := &c.lanes[lane]
		if floor > 0 { // The window of the control lane is fixed.
			l.window = max(min(l.bound.Window, floor), l.bound.Window>>c.windows.shift)
		}
	}
}

// wantsProbe reports whether a keep-alive should be sent to test whether the windows can grow.
func (c *sendConn) wantsProbe() bool {
	return c.windows.shift > 0 && c.lastEcho == c.lastProbe && c.limited()
}

// limited reports whether the send window of any lane prevents a write.
func (c *sendConn) limited() bool {
	for i := range c.lanes {
		if c.lanes[i].limited() {
			return true
		}
	}
	return false
}

// onProbeSent records whether the link is idle or a window is full when a keep-alive is sent.
func (c *sendConn) onProbeSent() {
	c.windows.full = c.limited()
	c.windows.idle = true
	for i := range c.lanes {
		c.windows.idle = c.windows.idle && c.lanes[i].wire == c.lanes[i].wireAcked
	}
}

// onProbeEchoed adapts the windows to the RTT of the last keep-alive.
func (c *sendConn) onProbeEchoed(rtt time.Duration) {
	w := &c.windows
	switch {
	case w.base == 0 || rtt < w.base:
		w.base = rtt
	case w.idle: // Nothing was queued, so the path itself has become slower.
		w.base += (rtt - w.base) / 8
	}

	// Grow only if the window was full. Otherwise a low delay says nothing about a larger window.
	switch queued := rtt - w.base; {
	case queued > targetQueueDelay:
		c.setWindows(w.shift + 1)
	case queued < targetQueueDelay/2 && w.full:
		c.setWindows(w.shift - 1)
	}
}
