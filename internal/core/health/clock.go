package health

import "time"

const (
	// A monitor is updated every busyInterval while entries wait, or are applied at least as often, or something
	// is in doubt. The interval does not divide the 100 ms after which Linux renews a CPU quota.
	busyInterval = 40 * time.Millisecond
	// Otherwise it is updated after minIdleInterval to maxIdleInterval, so that it can share the timer of
	// the other periodic work.
	minIdleInterval = 100 * time.Millisecond
	maxIdleInterval = 250 * time.Millisecond

	// cpuWindow is the time constant over which the lateness of updates is averaged. An update counts
	// as at most maxCPUWait late, so that a single pause is not taken for starvation.
	cpuWindow  = time.Second
	maxCPUWait = 100 * time.Millisecond
	// starvedShare is the share of the time that a starved member spends waiting for a CPU.
	starvedShare = 0.25
)

// A runClock schedules the updates, and measures the time for which the process has run. It leaves out
// the time by which updates were late (invariant N2).
type runClock struct {
	updatedAt time.Duration // the caller's time of the last update
	busy      bool

	now     time.Duration // the running time of the last update
	step    time.Duration // the running time between the last two updates
	late    time.Duration // by how much the last update was late
	cpuWait float64       // the recent share of the time by which updates were late
}

func (c *runClock) deadline() time.Duration {
	if c.busy {
		return c.updatedAt + busyInterval
	}
	return c.updatedAt + maxIdleInterval
}

func (c *runClock) due(now time.Duration) bool {
	return now >= min(c.deadline(), c.updatedAt+minIdleInterval)
}

// read converts the caller's time to running time.
func (c *runClock) read(now time.Duration) time.Duration {
	return c.now + min(now, c.deadline()) - c.updatedAt
}

// advance records an update at the caller's time now.
func (c *runClock) advance(now time.Duration) {
	c.late = max(now-c.deadline(), 0)
	c.step = c.read(now) - c.now
	c.now += c.step
	c.updatedAt = now

	waited := min(c.late, maxCPUWait)
	span := c.step + waited
	c.cpuWait += (waited.Seconds() - c.cpuWait*span.Seconds()) / cpuWindow.Seconds()
}
