package groupsim

import (
	"fmt"
	"time"
)

const (
	checkBalanced = "balance"
	checkSettled  = "settled leaders"

	// balanceBound limits the time in which leadership must move. It covers a few slow batches for the
	// verdict on a disk, and a few for the handover.
	balanceBound = 30 * time.Second
	// settleWindow is how long leaders are watched for oscillation.
	settleWindow = time.Minute
	// writeInterval is the time between two proposals of the steady load.
	writeInterval = 100 * time.Millisecond
)

// checkBalance checks the effects of multiraft.Config.BalanceLeaders while no other fault is active. Leaders
// must return to their hosts after a rolling restart. They must leave one slow disk, return when it has
// recovered, and stay while all disks are slow. No proposal may be lost meanwhile.
func (c *cluster) checkBalance() {
	c.count("balance checks")
	c.net.Advance(livenessBound)

	homes := map[*group]*host{}
	for _, g := range c.groups {
		homes[g] = g.leader().host
	}
	atHome := func(g *group) string {
		if r := g.replicas[homes[g].id]; !r.leads {
			return fmt.Sprintf("leadership has not returned to host %v", r.host.id)
		}
		return ""
	}

	c.trace(nil, "balance: rolling restart")
	for _, h := range c.hosts {
		restart := h.kill(c.chance(0.5))
		c.net.Advance(time.Second)
		restart()
		c.net.Advance(c.between(0, 3*time.Second))
	}
	endLoad := c.beginLoad()
	c.await(checkBalanced, balanceBound, atHome)

	// The sole voter of a group must stay, however slow it is.
	slow := pick(c, c.hosts...)
	c.trace(nil, "balance: host %v has a slow disk", slow.id)
	heal := increment(&slow.overloadedDisks)
	c.await(checkBalanced, balanceBound, func(g *group) string {
		if r := g.replicas[slow.id]; r != nil && r.leads && g.size > 1 {
			return fmt.Sprintf("host %v still leads with a slow disk", slow.id)
		}
		return ""
	})

	c.trace(nil, "balance: the disk recovers")
	heal()
	c.await(checkBalanced, balanceBound, atHome)

	c.trace(nil, "balance: all disks are slow")
	c.checkCampaigns(func(*group) int { return 0 }, "all disks slowed down and recovered together", func() {
		heal := c.each(func(h *host) func() { return increment(&h.overloadedDisks) })
		c.net.Advance(balanceBound / 2)
		heal()
		c.net.Advance(livenessBound / 2)
	})
	endLoad()
}

// beginLoad proposes steadily at random replicas. The function that it returns ends that, and checks that
// every proposal is committed.
func (c *cluster) beginLoad() (end func()) {
	proposals := map[*group][]*request{}
	ended := false
	var next func()
	next = func() {
		if !ended {
			g := pick(c, c.groups...)
			proposals[g] = append(proposals[g], c.propose(c.anyReplica(g), 2*balanceBound))
			c.net.After(c.between(0, 2*writeInterval), next)
		}
	}
	next()

	return func() {
		ended = true
		c.await(checkBalanced, livenessBound, func(g *group) string {
			for _, q := range proposals[g] {
				if !q.done() {
					return fmt.Sprintf("proposal %x at host %v is lost (error: %v)", q.number, q.at.host.id, q.err)
				}
			}
			return ""
		})
	}
}

// checkLeadersSettle checks, after the last fault, that leadership does not oscillate. It may leave a disk
// that still counts as slow, and may then pass through each voter once.
func (c *cluster) checkLeadersSettle() {
	c.trace(nil, "checking that leaders settle")
	limit := func(g *group) int { return len(g.conf().Voters) }
	c.checkCampaigns(limit, "there was no fault", func() { c.net.Advance(settleWindow) })
}

// checkCampaigns checks that no group has more campaigns during run than its limit.
func (c *cluster) checkCampaigns(limit func(*group) int, although string, run func()) {
	for _, g := range c.groups {
		g.campaigns = 0
	}
	run()

	for _, g := range c.groups {
		if g.campaigns > limit(g) {
			c.fail(checkSettled, g, "there were %d campaigns, although %s%s", g.campaigns, although, g.describe())
		}
	}
}
