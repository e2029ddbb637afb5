package onesided

import (
	"runtime"
	"time"
)

const (
	// spinGap is the delay between two clock readings above which the spinner assumes that it was
	// preempted.
	spinGap = 10 * time.Microsecond
	// pollsPerClockRead is the number of polls between two clock readings. Reading the clock costs
	// about as much as ten polls.
	pollsPerClockRead = 16
	// yieldAfter is how long the spinner polls before it yields the CPU once.
	yieldAfter = 12 * time.Microsecond
	// After a failed spin, spinning is suspended for a time that doubles from minBackoff. The limit
	// is maxIdleBackoff if no work arrived, and maxBusyBackoff if the spinner was preempted.
	maxIdleBackoff = 2 * time.Millisecond
	maxBusyBackoff = 100 * time.Millisecond
	minBackoff     = 50 * time.Microsecond
)

// spinner busy-polls for work before the reader sleeps. On an idle CPU this avoids a wakeup, which
// accounts for most of a round trip. On a contended CPU it could keep the peer from running, so the
// spinner backs off.
type spinner struct {
	limit   time.Duration // maximum duration of one spin; 0 disables spinning
	backoff time.Duration
	until   time.Duration // spinning is suspended until this time
	busy    bool          // the last spin ended because of preemption
}

// spin polls changed until it returns true or the limit expires, and reports whether it returned
// true.
//
// A goroutine that the last handler call woke may be waiting for this CPU, so spin yields once,
// late enough for the reply of a spinning peer to arrive first. Yielding on every poll is too
// expensive. While a CPU is idle, each runtime.Gosched makes the scheduler wake a thread that
// steals the goroutine, and the resulting delay looks like preemption.
func (s *spinner) spin(now func() time.Duration, changed func() bool) bool {
	if s.limit == 0 {
		return false
	}
	start := now()
	if start < s.until {
		return false
	}

	offered := false
	for last := start; ; {
		for range pollsPerClockRead {
			if changed() {
				s.backoff = 0
				return true
			}
		}

		t := now()
		switch {
		case t-last > spinGap:
			s.pause(t, maxBusyBackoff, true)
			return false
		case t-start > s.limit:
			s.pause(t, maxIdleBackoff, false)
			return false
		case !offered && t-start > yieldAfter:
			offered = true
			runtime.Gosched()
			before := t
			t = now()
			start += t - before // time spent yielding does not count toward the limit
		}
		last = t
	}
}

func (s *spinner) pause(now, most time.Duration, busy bool) {
	s.backoff = min(max(2*s.backoff, minBackoff), most)
	s.until = now + s.backoff
	s.busy = busy
}

// slept records the duration of a sleep. A short sleep shows that polling would have paid off, so
// it cancels the backoff. Without this, two members that exchange requests and replies could get
// stuck in a pattern in which each polls only while the other is asleep.
func (s *spinner) slept(d time.Duration) {
	if !s.busy && d < 2*s.limit {
		s.until = 0
	}
}
