//go:build long

package simulate

import (
	"flag"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/placement"
)

var placementSeeds = flag.Uint64("placement-seeds", 30, "number of seeds for each cluster size in which E7 is checked")

func TestBestVoterLeadsInManySeeds(t *testing.T) { sweepScattered(t, *firstSeed, *placementSeeds) }

// A provocation keeps giving a cluster reasons to move its leader.
type provocation struct {
	name      string
	configure func(cfg *Config)              // may be nil
	round     func(t *testing.T, c *cluster) // takes some simulated time
}

var provocations = []provocation{
	{name: "flapping delays", round: delayLeader},
	{
		name:      "crashing favorite",
		configure: func(cfg *Config) { cfg.priority = priorities(1) },
		round:     crashFavoriteOnceItLeads,
	},
	{name: "lying member", configure: lieAboutFigures, round: handBack},
}

// delayLeader makes the leader a distant member until another one leads.
func delayLeader(t *testing.T, c *cluster) {
	leader := c.mustLead(t)
	c.linkFaults = []*linkFault{{of: leader, alter: func(f *sim.Faults) {
		f.Delay += 15 * time.Millisecond
		f.Jitter += 2 * time.Millisecond
	}}}
	c.relink()

	for range 5 * time.Minute / time.Second {
		c.checks.bestLeader.disturbed()
		c.pass(t, time.Second)
		if next := c.leader(); next != nil && next != leader {
			return
		}
	}
	t.Fatalf("the distant member %s still leads at %v", leader.id, c.net.Now())
}

func crashFavoriteOnceItLeads(t *testing.T, c *cluster) {
	favorite := c.members[0]
	if c.leader() == favorite {
		favorite.kill()
		c.pass(t, time.Second)
		favorite.start()
		c.checks.bestLeader.disturbed()
	}
	c.pass(t, time.Second)
}

// lieAboutFigures makes the first member claim to be the best one and deny all recent transfers.
func lieAboutFigures(cfg *Config) {
	cfg.hooks.engine = func(n *node, e memberEngine) memberEngine {
		if n.m.id != 1 {
			return e
		}
		return forgedReports{memberEngine: e, forge: func(report []byte) {
			report[0] = placement.MaxPriority
			setDistance(report, 0)
			denyTransfers(report)
		}}
	}
}

// handBack makes the Byzantine member give away each leadership that it gets. Nothing can bound the transfers that
// it makes itself, so E8 concerns only those that it obtains from the other members.
func handBack(t *testing.T, c *cluster) {
	if m := c.members[0]; c.leader() == m {
		m.node.requestTransfer(c.members[1+c.report.PlacementTransfers%2], false)
	}
	c.pass(t, time.Second)
}

// run provokes three members for an hour, during which the checker of E8 watches. It returns the number of
// transfers for placement.
func (p *provocation) run(t *testing.T) int {
	cfg := lightlyLoaded(1, 3)
	if p.configure != nil {
		p.configure(&cfg)
	}

	c := clusterOf(t, cfg)
	c.clients.start()
	c.pass(t, faultFree)
	for c.net.Now() < time.Hour {
		p.round(t, c)
	}

	t.Logf("%d transfers for placement in %v", c.report.PlacementTransfers, c.net.Now().Round(time.Second))
	return c.report.PlacementTransfers
}

// E8: "at most MaxTransfersPerHour transfers for placement in any hour".
func TestAnHourOfProvocationsStaysWithinTheBoundOnTransfers(t *testing.T) {
	for _, p := range provocations {
		t.Run(p.name, func(t *testing.T) {
			if got, least := p.run(t), placement.MaxTransfersPerHour/2; got < least {
				t.Errorf("%d transfers are too few to test the bound, want at least %d", got, least)
			}
		})
	}
}
