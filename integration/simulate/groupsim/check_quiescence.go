package groupsim

import "time"

const (
	checkQuiet = "quiescence"

	// quietWindow is how long the hosts must be quiet.
	quietWindow = time.Second
)

// checkQuiescence checks that, without faults and requests, all groups fall asleep: no host has a
// batch to store or a group to tick, and each sends only its heartbeats.
func (c *cluster) checkQuiescence() {
	const maxFrames = (numHosts - 1) * int(quietWindow/heartbeat+1)
	for deadline := c.net.Now() + livenessBound; ; {
		// A replica may never learn of its removal, and looks for a leader until it is deleted.
		for _, g := range c.groups {
			c.deleteRemovedReplica(g)
		}
		c.activity = 0
		for _, h := range c.hosts {
			h.frames = 0
		}
		if c.cfg.bug == keepBusy {
			c.read(c.anyReplica(c.groups[0]), requestTimeout)
		}
		c.net.Advance(quietWindow)
		late, quiet := c.net.Now() >= deadline, c.activity == 0
		for _, h := range c.hosts {
			for _, g := range c.groups {
				awake := h.core.Awake(g.id)
				if awake && late {
					c.fail(checkQuiet, g, "host %v is awake after %v without requests%s", h.id, livenessBound, g.describe())
				}
				quiet = quiet && !awake
			}
			quiet = quiet && h.frames <= maxFrames
		}
		if quiet {
			return
		}
		if late {
			c.fail(checkQuiet, nil, "after %v without requests, hosts still store batches or send more than heartbeats", livenessBound)
		}
	}
}
