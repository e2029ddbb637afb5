package groupsim

import (
	"fmt"
	"slices"
	"time"
)

const (
	checkRounds = "election rounds"

	// failoverBound limits the time from a host's failure until its groups have new leaders.
	failoverBound = 500 * time.Millisecond
	// nomineeBound limits the time from a nominee's failure until its groups have leaders.
	nomineeBound = failoverBound
)

// checkFailover makes one host the leader of all its groups, lets them fall asleep, and kills or
// pauses the host while no other fault is active. In some seeds, a second host exits during the
// elections. Without any request, each group that still has a majority must elect a leader in one
// campaign plus one per failed nominee, and the survivors must get similar shares of the groups.
func (c *cluster) checkFailover() {
	order := c.rng.Perm(numHosts)
	victim := c.hosts[order[0]]
	second := c.hosts[order[1]]
	c.concentrateLeaders(victim)

	var orphans []*group
	for _, g := range c.groups {
		g.campaigns = 0
		if g.size > 1 && g.leader().host == victim {
			orphans = append(orphans, g)
		}
	}

	kind := pick(c, "crash", "kill", "pause")
	c.trace(nil, "failover: %s of host %v", kind, victim.id)
	c.count("failovers")
	if kind == "pause" {
		defer victim.pause()()
	} else {
		defer victim.kill(kind == "kill")()
	}

	failed := 0 // nominees
	if c.chance(0.3) {
		failed++
		hasCampaigned := func(g *group) bool { return g.campaigns > 0 }
		deadline := c.net.Now() + failoverBound
		for c.net.Now() < deadline && !slices.ContainsFunc(orphans, hasCampaigned) {
			c.net.Step()
		}

		c.net.Advance(c.between(0, 2*time.Millisecond))
		c.trace(nil, "failover: exit of host %v", second.id)
		defer second.kill(true)()
	}

	c.checkElectionRounds(failed, failoverBound)
	if c.cfg.bug == favorHost {
		for _, g := range orphans {
			if r := g.replicas[second.id]; r != nil {
				c.transfer(r, r)
			}
		}
		c.net.Advance(failoverBound)
	}
	if failed == 0 {
		c.checkEvenSpread(victim, orphans)
	}
}

// concentrateLeaders makes a host the leader of all its groups, and lets them fall asleep.
func (c *cluster) concentrateLeaders(h *host) {
	c.await(checkLive, livenessBound, func(g *group) string {
		r := g.replicas[h.id]
		if r == nil || r.leads {
			return g.lag()
		}
		c.transfer(c.anyReplica(g), r)
		return fmt.Sprintf("leadership was not transferred to host %v", h.id)
	})
	c.checkQuiescence()
}

// checkElectionRounds checks that each group with a majority has a leader after bound, and has needed one
// campaign plus one per failed nominee.
func (c *cluster) checkElectionRounds(failed int, bound time.Duration) {
	c.net.Advance(bound)
	late := slices.IndexFunc(c.groups, func(g *group) bool { return g.leader() == nil && c.hasConnectedMajority(g) })
	c.net.Advance(failoverBound) // Further campaigns count too.

	for _, g := range c.groups {
		if !c.hasConnectedMajority(g) {
			continue
		}
		if g.campaigns > 1+failed {
			c.fail(checkRounds, g, "the election took %d campaigns, and at most %d nominees failed", g.campaigns, failed)
		}
		if g.campaigns > 0 {
			c.count(fmt.Sprintf("failover elections of %d campaigns", g.campaigns))
		}
	}

	if late >= 0 {
		c.fail(checkLive, c.groups[late], "there was no new leader %v after the failure", bound)
	}
}

// checkFailedNominees makes the leader of all groups fail, and then each of the first nominees of one
// group, shortly after it has begun to campaign. Each of them exits, is killed silently or is paused.
func (c *cluster) checkFailedNominees() {
	fail := func(h *host) {
		kind := pick(c, "crash", "kill", "pause")
		c.trace(nil, "failover: %s of host %v", kind, h.id)
		if kind == "pause" {
			h.pause()
		} else {
			h.kill(kind == "kill")
		}
	}

	leader := pick(c, c.hosts...)
	c.concentrateLeaders(leader)
	for _, g := range c.groups {
		g.campaigns = 0
	}
	fail(leader)

	watched := pick(c, c.groups...)
	for failed := range c.cfg.failedNominees {
		deadline := c.net.Now() + nomineeBound
		for !watched.candidate.responsive() {
			if c.net.Now() >= deadline {
				c.fail(checkLive, watched, "no campaign after %d failed nominees%s", failed, watched.describe())
			}
			c.net.Step()
		}

		nominee := watched.candidate
		c.net.Advance(c.between(0, 2*nominee.syncTime+2*c.link.Delay))
		fail(nominee)
	}
	c.checkElectionRounds(c.cfg.failedNominees, nomineeBound)
}
