package fabric

import "time"

// MaxTimeoutFactor limits how long a frame may wait for its ack, in multiples of
// Capabilities.TicketTimeout, even if its lane keeps making progress. Every ticket therefore
// resolves within a bounded time (invariant F2).
const MaxTimeoutFactor = 30

// ExpiryCutoff returns a cutoff time: the unacknowledged frames that Send accepted at or before it
// have expired at time now. The progress argument is when the receiver last acknowledged data from
// the frames' lane.
//
// If the lane has made no progress for timeout, every frame that is at least timeout old has
// expired. Otherwise frames expire only after [MaxTimeoutFactor] timeouts. All times are
// nanoseconds on the same clock.
func ExpiryCutoff[T ~int64](now, progress T, timeout time.Duration) T {
	if now-progress >= T(timeout) {
		return now - T(timeout)
	}
	return now - MaxTimeoutFactor*T(timeout)
}

// ExpiryTime returns when a frame that was accepted at the given time will expire, assuming that
// nothing more in its lane is acknowledged. Ports use it to schedule the next call of
// [ExpiryCutoff].
func ExpiryTime[T ~int64](accepted, progress T, timeout time.Duration) T {
	stalled := max(accepted, progress) + T(timeout)
	latest := accepted + MaxTimeoutFactor*T(timeout)
	return min(stalled, latest)
}
