package plug

import (
	"testing"
	"time"
)

func TestTicks(t *testing.T) {
	const every, timeout = time.Minute, 10 * time.Minute
	for gapEndedAgo, want := range map[time.Duration]bool{0: false, 19 * every: false, 21 * every: true, time.Hour: true} {
		var ticks Ticks
		now := time.Now()
		for ago := time.Hour; ago >= 0; ago -= every {
			if ago <= gapEndedAgo || ago > gapEndedAgo+missedTicks*every {
				ticks.Tick(now.Add(-ago), every)
			}
		}
		if got := ticks.Steady(timeout); got != want {
			t.Errorf("ticks since %v: steady is %v", gapEndedAgo, got)
		}
	}
}
