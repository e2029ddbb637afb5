package onesided

import (
	"testing"
	"time"
)

// After an unsuccessful spin, the spinner backs off. A short sleep cancels the backoff, unless the
// spinner was preempted.
func TestShortSleepCancelsBusyPollingBackoff(t *testing.T) {
	const us = time.Microsecond
	for _, c := range []struct {
		name  string
		step  time.Duration // clock advance per reading
		slept time.Duration
		again bool
	}{
		{"immediate reply", us, 25 * us, true},
		{"no reply", us, 10 * time.Millisecond, false},
		{"contended CPU", 2 * spinGap, 25 * us, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			var at time.Duration
			now := func() time.Duration { at += c.step; return at }
			looks := 0
			never := func() bool { looks++; return false }
			s := spinner{limit: 20 * us}
			if s.spin(now, never) || looks == 0 {
				t.Fatalf("first spin polled %d times, want an unsuccessful spin with at least one poll", looks)
			}
			looks = 0
			if s.spin(now, never); looks != 0 {
				t.Error("the spinner did not back off")
			}
			s.slept(c.slept)
			if s.spin(now, never); looks != 0 != c.again {
				t.Errorf("unexpected result: polled %d times after a sleep of %v", looks, c.slept)
			}
		})
	}
}
