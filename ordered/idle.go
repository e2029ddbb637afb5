package ordered

// AppendSection appends this package's section of the local row to dst. See
// barrier.Core.AppendSection.
func (e *Endpoint) AppendSection(dst []byte) []byte { return e.core.barrier.AppendSection(dst) }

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
