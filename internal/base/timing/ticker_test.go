package timing

import (
	"testing"
	"testing/synctest"
	"time"
)

const testInterval = 250 * time.Millisecond

func TestTickerFollowsHeartbeatsAndContinuesWithoutThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		ticker := NewTicker(testInterval)
		defer ticker.Stop()
		ticker.Subscribe() // This subscriber hangs.
		ticks := ticker.Subscribe()

		go func() {
			for range 4 {
				time.Sleep(100 * time.Millisecond)
				ticker.TickEarly()
			}
		}()

		for _, want := range []int64{200, 400, 650, 900} {
			<-ticks
			if got := time.Since(start).Milliseconds(); got != want {
				t.Errorf("got a tick after %d ms, want %d", got, want)
			}
		}
	})
}

func TestStoppedTickerCannotBeRestarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ticker := NewTicker(testInterval)
		ticks := ticker.Subscribe()
		ticker.Stop()

		time.Sleep(testInterval)
		ticker.TickEarly()
		time.Sleep(2 * testInterval)
		if len(ticks) > 0 {
			t.Error("got a tick after Stop")
		}
	})
}
