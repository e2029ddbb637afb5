package transport

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyASeriesOfSlowSyncsRaisesTheSyncTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m diskMeter
		write := func(count int, took, want time.Duration) {
			t.Helper()
			for range count {
				m.begin(logWriter)
				time.Sleep(took)
				m.end(logWriter, true)
			}
			if got := m.shortestRecent(); got != want {
				t.Errorf("after %d syncs of %v, the sync time is %v, want %v", count, took, got, want)
			}
		}

		write(recentSyncs, time.Millisecond, time.Millisecond)
		write(recentSyncs-1, time.Second, time.Millisecond)
		write(1, time.Second, time.Second)
		write(1, time.Millisecond, time.Millisecond)
	})
}
