package onesided

import (
	"testing"
	"time"
)

// TestShortSleepCancelsSpinBackoff: a reader that has looked in vain rests, but not between answers that
// come at once, unless the processor is wanted elsewhere.
func TestShortSleepCancelsSpinBackoff(t *testing.T) {
	const us = time.Microsecond
	for _, c := range []struct {
		name  string
		step  time.Duration // of the clock, between two readings of it
		slept time.Duration
		again bool
	}{
		{"an answer comes at once", us, 25 * us, true},
		{"nobody answers", us, 10 * time.Millisecond, false},
		{"the processor is not free", 2 * spinGap, 25 * us, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			var at time.Duration
			now := func() time.Duration { at += c.step; return at }
			looks := 0
			never := func() bool { looks++; return false }
			s := spinner{limit: 20 * us}
			if s.spin(now, never) || looks == 0 {
				t.Fatalf("it has looked %d times", looks)
			}
			looks = 0
			if s.spin(now, never); looks != 0 {
				t.Error("it does not rest")
			}
			s.slept(c.slept)
			if s.spin(now, never); looks != 0 != c.again {
				t.Errorf("it looks %d times after a sleep of %v", looks, c.slept)
			}
		})
	}
}
