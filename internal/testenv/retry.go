package testenv

import (
	"fmt"
	"testing"
	"time"
)

const (
	// latenessTick is the interval at which watchLateness samples the scheduling delay.
	latenessTick = 2 * time.Millisecond
	// maxFailures is the number of failed attempts after which RetryTiming fails the test.
	maxFailures = 5
	// maxStarved is the number of attempts starved of CPU after which RetryTiming skips the test.
	maxStarved = 10
	// busyShare is the fraction of all CPUs that other processes must use for a scheduling delay to
	// be blamed on them.
	busyShare = 0.1
)

// RetryTiming runs a test that depends on wall-clock timing until an attempt passes. Each call of
// try returns the failures it observed.
//
// A failed attempt does not count if this process was scheduled more than limit late while other
// processes kept the CPUs busy. A delay that the process causes itself does count. The test fails
// after maxFailures counted attempts, and is skipped after maxStarved attempts that did not count.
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
			tb.Logf("attempt ignored: scheduling delay of %v while other processes used %.0f%% of the CPUs: %q", worst, share*100, wrong)
		default:
			counted++
			tb.Logf("attempt failed: %q; scheduling delay up to %v, other processes used %.0f%% of the CPUs", wrong, worst, share*100)
		}
		if counted == maxFailures {
			tb.Fatalf("%d attempts failed, the last with: %q", counted, wrong)
		}
		if starved == maxStarved {
			skip(tb, []string{"CPU time"}, fmt.Sprintf(
				"CPU time (%d attempts were delayed, the last by %v with a limit of %v, while other processes used %.0f%% of the CPUs)", starved, worst, limit, share*100))
		}
	}
}

// watchLateness starts measuring how late this process's timers fire. The returned function stops
// the measurement and reports the longest delay.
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
