package simulate

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric/sim"
)

// hasSites reports whether the members of an experiment are in several sites.
func (c *cluster) hasSites() bool { return c.cfg.lab != nil && len(c.cfg.lab.Distances) > 0 }

// linkSites applies the distances. It must precede the start of the members, whose handshakes cross them too.
func (c *cluster) linkSites() error {
	if !c.hasSites() {
		return nil
	}

	for _, from := range c.members {
		for _, to := range c.members {
			if err := c.setLink(from, to, c.siteLink(from, to)); err != nil {
				return err
			}
		}
	}
	return nil
}

// siteLink returns the fault-free behavior of the link between the sites of two members.
func (c *cluster) siteLink(a, b *member) sim.Faults {
	link := c.base
	if !c.hasSites() {
		return link
	}

	if rtt, distant := c.cfg.lab.Distances.Between(a.rank, b.rank); distant {
		link.Delay = rtt / 2
		// Real transports adapt to each link, so this one too waits for one and a half round trips.
		link.RetransmitLater = 3 * max(0, link.Delay-c.base.Delay)
	}
	return link
}

// relayDelay returns the one-way delay of a relay, which takes the shortest path through one other member.
// A path with more hops counts as two of the longest links.
func (c *cluster) relayDelay(from, to *member) time.Duration {
	if !c.hasSites() {
		return 2 * c.base.Delay
	}

	delays := []time.Duration{max(2*c.base.Delay, c.cfg.lab.Distances.Longest())}
	for _, via := range c.members {
		isEnd := via == from || via == to
		isConnected := c.cut[[2]*member{from, via}] == 0 && c.cut[[2]*member{via, to}] == 0
		if !isEnd && via.running() && isConnected {
			delays = append(delays, c.siteLink(from, via).Delay+c.siteLink(via, to).Delay)
		}
	}
	return slices.Min(delays)
}
