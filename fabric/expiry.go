package fabric

import "time"

// MaxTimeoutFactor is how many ticket timeouts a ticket may take in all (F2), however
// steadily its lane moves on.
const MaxTimeoutFactor = 30

// ExpiryCutoff returns the time at or before which a frame was accepted that is lost at
// now. A frame waits as long as its lane moves on: progress is when the receiver last
// acknowledged anything of what that lane has sent. A lane on which nothing moves for
// the ticket timeout loses all that has waited for so long.
//
// All times are in nanoseconds of one clock.
func ExpiryCutoff[T ~int64](now, progress T, timeout time.Duration) T {
	if now-progress >= T(timeout) {
		return now - T(timeout)
	}
	return now - MaxTimeoutFactor*T(timeout)
}

// ExpiryTime returns when GivenUp has to be asked about a frame that was accepted at a
// time, if nothing more moves on its lane.
func ExpiryTime[T ~int64](accepted, progress T, timeout time.Duration) T {
	return min(max(accepted, progress)+T(timeout), accepted+MaxTimeoutFactor*T(timeout))
}
