package integrity

import (
	"context"
	"time"
)

const (
	// patrolInterval is how often the scrubber runs.
	patrolInterval = 500 * time.Millisecond
	// In each interval, the scrubber uses at most scrubSteps transactions of scrubStepKeys keys each, and
	// stops after scrubBytes. That makes 1,000 keys or 4 MiB a second, and less on a slow disk.
	scrubSteps    = 5
	scrubStepKeys = 100
	scrubBytes    = 2 << 20
)

// patrol scrubs the database and rechecks its damaged records, until ctx is done.
func (m *Monitor) patrol(ctx context.Context) {
	tick := time.NewTicker(patrolInterval)
	defer tick.Stop()

	for round := 0; ; round++ {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}

		if !m.cfg.Server.DVDatabaseLocked() {
			m.cfg.Store.Recheck(round)
			m.scrub()
		}
	}
}

// scrub checks the records of one interval.
func (m *Monitor) scrub() {
	budget := scrubBytes
	for step := 0; step < scrubSteps && budget > 0; step++ {
		_, bytes, finished := m.cfg.Store.Scrub(scrubStepKeys, budget)
		if finished {
			m.scrubPasses.Add(1)
			return
		}
		budget -= bytes
	}
}
