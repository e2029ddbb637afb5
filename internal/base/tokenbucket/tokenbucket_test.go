package tokenbucket

import (
	"slices"
	"testing"
	"time"
)

func TestBurstIsFollowedByTheAverageRate(t *testing.T) {
	l := Limit{Interval: 10, Burst: 3}
	var s State
	for _, start := range []time.Duration{0, 1000} {
		var got []time.Duration
		for now := start; len(got) < 6; s = l.Take(s, now) {
			now = max(now, l.Next(s))
			got = append(got, now-start)
		}
		if want := []time.Duration{0, 0, 0, 10, 20, 30}; !slices.Equal(got, want) {
			t.Errorf("events from %d on come after %v, want %v", start, got, want)
		}
	}
}
