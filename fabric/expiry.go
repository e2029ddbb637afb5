package fabric

import "time"

// MaxTimeoutFactor limits the lifetime of a ticket to this many ticket timeouts, even if its lane
// keeps making progress (F2).
const MaxTimeoutFactor = 30

// ExpiryCutoff returns the latest accept time for which a frame has expired at time now. The
// progress argument is when the receiver last acknowledged data on the frame's lane.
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
// its lane makes no further progress. Ports use it to schedule the next call of [ExpiryCutoff].
func ExpiryTime[T ~int64](accepted, progress T, timeout time.Duration) T {
	return min(max(accepted, progress)+T(timeout), accepted+MaxTimeoutFactor*T(timeout))
}
