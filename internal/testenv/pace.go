package testenv

import (
	"fmt"
	"testing"
	"time"
)

const (
	// latenessTick is how often a watch of the machine's pace wants to run.
	latenessTick = 2 * time.Millisecond
	// maxFailures is how often a test of what happens in real time may be wrong.
	maxFailures = 5
	// maxStarved is how often it may be late, beside that.
	maxStarved = 10
	// busyShare is the share of the machine's processors that others have to use
	// for a late try to be theirs.
	busyShare = 0.1
)

// RetryTiming runs a test of what a program does in real time, which says what was wrong. A try
// proves nothing and does not count if this process was run later than limit while
// others used the processors: one that is late by itself is wrong. The test fails if it
// was wrong paceTries times, and is skipped if others had the processors all the time.
func RetryTiming(tb testing.TB, limit time.Duration, try func() (wrong []string)) {
	tb.Helper()
	retryTiming(tb, limit, busyShare, try)
}

func retryTiming(tb testing.TB, limit time.Duration, most float64, try func() (wrong []string)) {
	tb.Helper()
	var counted, starved int
	for {
		late, others := watchLateness(), watchOtherLoad()
		wrong := try()
		worst, share := late(), others()
		switch {
		case len(wrong) == 0:
			return
		case worst > limit && share > most:
			starved++
			tb.Logf("not counted, this process was run %v late, others used %.0f%% of the processors: %q", worst, share*100, wrong)
		default:
			counted++
			tb.Logf("once more: %q; this process was run up to %v late, others used %.0f%% of the processors", wrong, worst, share*100)
		}
		if counted == maxFailures {
			tb.Fatalf("%d times something was wrong, the last time: %q", counted, wrong)
		}
		if starved == maxStarved {
			skip(tb, []string{"processor time"}, fmt.Sprintf(
				"processor time (%d tries were run late, the last one %v, above %v, while others used %.0f%% of the processors)", starved, worst, limit, share*100))
		}
	}
}

// watchLateness watches how late this process is run until it is called for the result.
func watchLateness() (worst func() time.Duration) {
	done, result := make(chan struct{}), make(chan time.Duration, 1)
	go func() {
		var most time.Duration
		tick := time.NewTimer(latenessTick)
		defer tick.Stop()
		for {
			due := time.Now().Add(latenessTick)
			tick.Reset(latenessTick)
			select {
			case <-done:
				result <- max(most, time.Since(due))
				return
			case <-tick.C:
				most = max(most, time.Since(due))
			}
		}
	}()
	return func() time.Duration {
		close(done)
		return <-result
	}
}
