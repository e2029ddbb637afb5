package groupsim

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
)

const (
	checkQuiet = "quiescence"

	// quietWindow is how long the hosts must be quiet.
	quietWindow = time.Second
)

// checkQuiescence checks that, without faults and requests, all groups fall asleep: no host has a
// batch to store or a group to tick, and each sends only its heartbeats.
func (c *cluster) checkQuiescence() {
	maxFrames := (len(c.hosts) - 1) * int(quietWindow/heartbeat+1)
	deadline := c.net.Now() + livenessBound
	for {
		// A replica that cannot learn of its removal looks for a leader until it is deleted.
		for _, g := range c.groups {
			if r := g.removedReplica(); r != nil && !r.removed {
				c.deleteRemovedReplica(g)
			}
		}

		c.activity = 0
		for _, h := range c.hosts {
			h.frames = 0
		}
		if c.cfg.bug == keepBusy {
			c.read(c.anyReplica(c.groups[0]), requestTimeout)
		}
		c.net.Advance(quietWindow)

		late := c.net.Now() >= deadline
		quiet := c.activity == 0
		for _, h := range c.hosts {
			for _, g := range c.groups {
				awake := h.core.Awake(g.id)
				if awake && late {
					c.fail(checkQuiet, g, "host %v is awake after %v without requests%s",
						h.id, livenessBound, g.describe())
				}
				quiet = quiet && !awake
			}
			quiet = quiet && h.frames <= maxFrames
		}

		if quiet {
			return
		}
		if late {
			c.fail(checkQuiet, nil, "after %v without requests, hosts still store batches or send more than heartbeats",
				livenessBound)
		}
	}
}

// checkMinoritiesSleep checks, while the lasting faults are in place, the groups in which no replica
// reaches a majority. Their replicas must report that there is no leader, and must fall asleep.
func (c *cluster) checkMinoritiesSleep() {
	c.trace(nil, "checking that groups without a majority sleep")
	for _, g := range c.groups {
		if c.isStranded(g) {
			c.count("groups checked without a majority")
		}
	}

	c.await(checkNotice, c.livenessBound(), func(g *group) string {
		namesLeader := func(r *replica) bool { return r.running() && r.lead != raft.None }
		if slices.ContainsFunc(g.replicas[:], namesLeader) && c.isStranded(g) {
			return "a replica names a leader although none reaches a majority"
		}
		return ""
	})

	// The requests of checkMajoritiesCommit keep a replica awake until they expire.
	c.await(checkQuiet, 2*c.livenessBound(), func(g *group) string {
		awake := func(r *replica) bool { return r.running() && r.host.core.Awake(g.id) }
		if slices.ContainsFunc(g.replicas[:], awake) && c.isStranded(g) {
			return "a replica is awake although none reaches a majority"
		}
		return ""
	})
}

func (r *replica) running() bool { return r != nil && r.host.responsive() }

// isStranded reports whether no running replica of g reaches a majority of its configuration.
func (c *cluster) isStranded(g *group) bool {
	for _, r := range g.replicas {
		if !r.running() || r.applied == 0 {
			continue
		}

		reached := 0 // bit i stands for host i
		for _, h := range c.hosts {
			if h.responsive() && c.cuts[r.host.id][h.id]+c.cuts[h.id][r.host.id] == 0 {
				reached |= 1 << h.id
			}
		}

		if isQuorum(reached, r.conf) {
			return false
		}
	}
	return true
}
