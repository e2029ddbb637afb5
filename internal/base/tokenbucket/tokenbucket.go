package tokenbucket

import "time"

// A Limit allows one event per Interval on average, and up to Burst at once.
type Limit struct {
	Interval time.Duration
	Burst    int
}

// A State is the time at which a bucket is full again. The zero value is a full bucket.
type State time.Duration

// Next returns the earliest time at which the bucket has a token.
func (l Limit) Next(s State) time.Duration {
	return time.Duration(s) - time.Duration(l.Burst-1)*l.Interval
}

// Take returns the state after an event at now.
func (l Limit) Take(s State, now time.Duration) State {
	return State(max(time.Duration(s), now) + l.Interval)
}
