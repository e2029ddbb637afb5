package election

import "time"

// Raft adopts and stores any higher term, and can hold no election after the highest. One message could thus
// end a cluster for good. A fixed limit would only move that point, so the ceiling grows by one term per
// microsecond, which is faster than any cluster holds elections.

// baseTermCeiling is the ceiling when the clock reads 1970 or earlier. It takes 34 years to reach with an
// election every millisecond, so a wrong clock does not affect a cluster that was never attacked.
const baseTermCeiling = 1 << 40

// A TermCeiling bounds the terms that a cluster can have reached.
type TermCeiling struct {
	SinceEpoch time.Duration // the time on the wall clock, since 1970
	Uptime     time.Duration // how long the process has been running
	StartTerm  uint64        // the term that raft has started in, or 0 if it is unknown
}

// Admits reports whether the cluster can have reached the term by now.
func (c TermCeiling) Admits(term uint64) bool {
	if term <= baseTermCeiling+uint64(max(c.SinceEpoch, 0).Microseconds()) {
		return true
	}

	// The cluster may have passed the ceiling while it ran without one, or before the clock was set back.
	return term <= c.StartTerm || term-c.StartTerm <= uint64(c.Uptime.Microseconds())
}
