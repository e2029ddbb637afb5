package fabric

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// The clock follows forward steps of the wall clock and ignores backward steps.
func TestLocalClockFollowsOnlyForwardSteps(t *testing.T) {
	const hour = int64(time.Hour)
	c := &LocalClock{}
	for _, s := range []struct {
		what              string
		since, wall, want int64
	}{
		{"started", 0, 100 * hour, 100 * hour},
		{"both clocks advance", 1 * hour, 101 * hour, 101 * hour},
		{"set forward", 1 * hour, 103 * hour, 103 * hour},
		{"suspended for a day", 1*hour + 1, 127 * hour, 127 * hour},
		{"set back", 2 * hour, 100 * hour, 128*hour - 1},
		{"advances after being set back", 3 * hour, 101 * hour, 129*hour - 1},
		{"set forward past the local clock", 4 * hour, 131 * hour, 131 * hour},
	} {
		c.observe(s.wall, s.since)
		if got := c.at(s.since); got != (Time{Nanos: s.want, Logical: true}) {
			t.Errorf("%s: %v, want %v", s.what, time.Duration(got.Nanos), time.Duration(s.want))
		}
	}
}

// A clock that was created before the host's clock was set forward catches up on the next call.
func TestLocalClockRereadsWallClock(t *testing.T) {
	c := NewLocalClock()
	c.offset.Add(-int64(2 * time.Hour))
	if behind := time.Now().UnixNano() - c.Now().Nanos; behind > int64(time.Hour) {
		t.Errorf("clock is %v behind the wall clock", time.Duration(behind))
	}
}

// Concurrent readers never see the time decrease, even while the wall clock keeps changing.
func TestLocalClockIsMonotonic(t *testing.T) {
	c := &LocalClock{}
	var mono, seen atomic.Int64
	var wg sync.WaitGroup
	for g := range int64(4) {
		wg.Go(func() {
			for i := range int64(20_000) {
				before, since := seen.Load(), mono.Add(1)
				if (i+g)%3 == 0 {
					c.observe(since+i*(i%7), since)
				}
				now := c.at(since).Nanos
				if now < before {
					t.Errorf("Now() = %d after an earlier call returned %d", now, before)
					return
				}
				for was := before; now > was && !seen.CompareAndSwap(was, now); was = seen.Load() {
				}
			}
		})
	}
	wg.Wait()
}

func BenchmarkLocalClock(b *testing.B) {
	c := NewLocalClock()
	for b.Loop() {
		c.Now()
	}
}
