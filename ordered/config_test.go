package ordered

import (
	"testing"
	"testing/synctest"
	"time"
)

// The settings that Config does not expose must follow those that it does.
func TestGroupFormsWithOnlyHeartbeatAndSuspectAfterRaised(t *testing.T) {
	for _, heartbeat := range []time.Duration{100 * time.Millisecond, time.Second} {
		synctest.Test(t, func(t *testing.T) {
			all := openCounters(newTestGroups(t, inMemory, 3), func(cfg *Config) {
				cfg.Heartbeat = heartbeat
				cfg.SuspectAfter = 6 * heartbeat
			})
			all[0].add(t, 1)
			waitForCount(t, 1, all...)
		})
	}
}
