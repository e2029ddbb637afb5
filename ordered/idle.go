package ordered

import (
	"time"

	"github.com/raftdv/dv/barrier"
)

// Rows are published for many reasons, in a raft cluster thousands of times a second. Nearly always
// only the clock has moved since the last one. Then the same section is published again, byte by
// byte, and receivers that know it have nothing to do.

// repeatSectionFor is for how long a section may be repeated while only the clock moves.
const repeatSectionFor = 25 * time.Millisecond

// AppendSection appends the row's section; see barrier.Core.AppendSection.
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

// Idle reports whether the last input brought nothing new, so that Take can wait until Deadline or
// the next input.
func (e *Endpoint) Idle() bool {
	return e.now.Mono < min(e.deadline, e.suspectsDueAt) && e.detector.Deadline() >= e.deadline && e.detector.Changes() == e.detectorChanges && e.core.barrier.Revision() == e.revision &&
		len(e.faults) == 0 && e.core.isIdle()
}
