package groupsim

import "math"

const (
	checkSpread = "even spread"

	// maxDeviations is how many standard deviations a host's share may be above its expected share.
	maxDeviations = 4.5
)

// checkEvenSpread checks the new leaders of the groups that the failed host led. The survivors had
// equal logs, so each should have won each of its groups with equal probability.
func (c *cluster) checkEvenSpread(failed *host, orphans []*group) {
	for _, h := range c.hosts {
		var won, mean, variance float64
		for _, g := range orphans {
			if r := g.replicas[h.id]; r != nil && h != failed {
				p := 1 / float64(g.size-1)
				mean += p
				variance += p * (1 - p)
				if r.leads {
					won++
				}
			}
		}

		if won > mean+maxDeviations*math.Sqrt(variance) {
			c.fail(checkSpread, nil, "host %v took over %.0f of %d groups, and its fair share is %.1f",
				h.id, won, len(orphans), mean)
		}
	}
}
