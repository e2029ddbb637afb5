package ordered

import (
	"time"

	"github.com/raftdv/dv/barrier"
)

// A member publishes its row for many reasons, in a raft cluster thousands of times per second.
// Usually only the clock has advanced since the previous row. In that case this package's section
// of the row is published again unchanged, so that receivers can skip it after a byte comparison.

// repeatSectionFor is how long the section may be republished unchanged while only the clock
// advances.
const repeatSectionFor = 25 * time.Millisecond

// AppendSection appends this package's section of the local row to dst. See
// barrier.Core.AppendSection.
func (e *Endpoint) AppendSection(dst []byte) []byte {
	begin := len(dst)
	dst = e.core.barrier.AppendSection(dst)

	if barrier.EqualExceptClock(dst[begin:], e.lastSection, repeatSectionFor) {
		copy(dst[begin:], e.lastSection)
	} else {
		e.lastSection = append(e.lastSection[:0], dst[begin:]...)
	}
	return dst
}

// Idle reports whether the last input changed nothing, so that the call to Take can be deferred
// until Deadline or the next input.
func (e *Endpoint) Idle() bool {
	timerDue := e.now.Mono >= min(e.deadline, e.suspectsDueAt)
	if timerDue || e.detector.Deadline() < e.deadline {
		return false
	}
	if e.probe.opensTurn || e.probe.stalled {
		return false // Any row may end the wait.
	}
	return !e.suspectsStale() && len(e.faults) == 0 && e.core.isIdle()
}
