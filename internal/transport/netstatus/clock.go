package netstatus

import (
	"time"

	"github.com/raftdv/dv/internal/base/timing"
	"github.com/raftdv/dv/raftdv/status"
)

// stepPrecision is the precision with which a step of the wall clock is measured. The wall clock and the
// monotonic clock are not read at the same instant, so an unrounded step would differ in every call.
const stepPrecision = 100 * time.Millisecond

// SetNow sets s.Now, and must be called when the rest of s is complete. If the wall clock has been stepped since
// one of the other times in s, SetNow moves that time by the step, so that its distance from s.Now is its age.
func SetNow(s *status.Member) {
	now := time.Now()
	s.Now = now
	followSteps(s, now.Round(0), now.Sub)
}

// FollowSteps moves the times of past events by the steps that the wall clock has made since, as SetNow does.
func FollowSteps(events *[]status.Event) {
	now := time.Now()
	followSteps(events, now.Round(0), now.Sub)
}

// followSteps moves each time in *value so that it precedes wall by its age.
func followSteps[T any](value *T, wall time.Time, age func(time.Time) time.Duration) {
	timing.ReplaceAll(value, func(t time.Time) time.Time {
		step := wall.Sub(t) - age(t)
		step = step.Round(stepPrecision)
		if step == 0 {
			return t
		}

		// Add would move the monotonic reading too, which is correct as it is.
		return t.Round(0).Add(step)
	})
}
