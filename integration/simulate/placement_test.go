package simulate

import (
	"math"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/placement"
)

const (
	// placementSeed is a seed in which scattered has a transfer for placement with three members.
	placementSeed = 2
	// rareCalls is a time between a client's calls that makes minutes cheap to simulate.
	rareCalls = 4 * time.Second
	// faultsEnd is when the random faults of a run of the default length are over.
	faultsEnd = defaultDuration - calm
)

// lightlyLoaded returns the configuration of a cluster with the defaults of etcd-dv and few, small calls.
func lightlyLoaded(seed uint64, members int) Config {
	cfg := Config{Seed: seed, Members: members, Options: engine.Defaults(), Proposals: 1, MinFaults: -1}
	cfg.hooks.think = rareCalls
	cfg.hooks.size = commandLen
	return cfg
}

// scattered returns a run whose members are at random places, and which goes on after the usual random faults
// until E7 applies. In even seeds, the members have random priorities.
func scattered(seed uint64, members int) Config {
	cfg := lightlyLoaded(seed, members)
	cfg.Duration = faultsEnd + placedWithin + calm
	cfg.hooks.schedule = func([]Fault) []Fault {
		usual := cluster{cfg: Config{Seed: seed, Failovers: 2}}
		return usual.schedule(faultsEnd)
	}

	// The members are on a line, and most are near one end, as in a cluster with a main site.
	place := func(m *member) time.Duration {
		x := stream(seed, streamPairs+uint64(m.id)).Float64()
		return time.Duration(math.Pow(x, 3) * float64(70*time.Millisecond))
	}
	cfg.hooks.delay = func(a, b *member) time.Duration { return localDelay + (place(a) - place(b)).Abs() }

	cfg.priority = priorities()
	if seed%2 == 0 {
		cfg.priority = randomPriorities(seed)
	}
	return cfg
}

// priorities returns a function for Config.priority. Further members have the priority 0.
func priorities(first ...int) func(rank int) int {
	return func(rank int) int {
		if rank < len(first) {
			return first[rank]
		}
		return 0
	}
}

// localDelay is the one-way delay within a site.
const localDelay = 200 * time.Microsecond

// thirdIsAway returns a function for hooks.delay that puts the third member at the given round-trip time.
func thirdIsAway(rtt time.Duration) func(a, b *member) time.Duration {
	return func(a, b *member) time.Duration {
		if a.id == 3 || b.id == 3 {
			return rtt / 2
		}
		return localDelay
	}
}

// startedCluster returns a cluster whose clients are working, and in which the given member leads.
func startedCluster(t *testing.T, cfg Config, leader int, byOperator bool) *cluster {
	t.Helper()
	c := clusterOf(t, cfg)
	c.clients.start()
	c.pass(t, 5*time.Second)

	want := c.members[leader-1]
	c.mustLead(t).node.requestTransfer(want, byOperator)
	c.pass(t, 700*time.Millisecond)
	if got := c.mustLead(t); got != want {
		t.Fatalf("%s leads after a transfer to %s", got.id, want.id)
	}
	return c
}

// pass runs the cluster with its periodic checks, and ends the test if any check fails.
func (c *cluster) pass(t *testing.T, d time.Duration) {
	t.Helper()
	for ; d > 0; d -= checkInterval {
		c.net.Advance(min(d, checkInterval))
		c.checks.look()
		if c.report.Failed() {
			t.Fatalf("seed %d: %v", c.cfg.Seed, c.report.Failures)
		}
	}
}

// runScattered runs a seed of scattered. It returns the report, and whether the last leader was compared with the
// other voters, which happens unless the operator has chosen it.
func runScattered(t *testing.T, seed uint64, members int) (r *Report, judged bool) {
	t.Helper()
	defer seedEntropy(stream(seed, streamRaft))()
	c, err := newCluster(scattered(seed, members))
	if err != nil {
		t.Fatal(err)
	}

	c.guarded(c.run)
	if c.report.Failed() {
		t.Errorf("seed %d, %d members: %v", seed, members, c.report.Failures)
	}
	return &c.report, c.checks.bestLeader.judged > 0
}

// E7: "Within three minutes of the last fault, no healthy voter is clearly better than the leader".
func TestBestVoterLeadsAfterRandomFaults(t *testing.T) {
	r, judged := runScattered(t, placementSeed, 3)
	if !judged || r.PlacementTransfers == 0 {
		t.Errorf("the leader was judged: %v, after %d transfers; choose another seed", judged, r.PlacementTransfers)
	}
}

// E7: "unless the operator has chosen that leader in the last ten minutes".
func TestLeaderThatTheOperatorChoseStaysForTenMinutes(t *testing.T) {
	cfg := lightlyLoaded(1, 3)
	cfg.priority = priorities(0, 0, placement.MinPriority)
	cfg.hooks.delay = thirdIsAway(60 * time.Millisecond)
	c := startedCluster(t, cfg, 3, true)

	c.pass(t, choiceLasts-choiceMargin)
	if leader := c.mustLead(t); leader.id != 3 || c.checks.bestLeader.chosen.m != leader {
		t.Errorf("%s leads, and the checker has seen the choice %+v, want member 3", leader.id, c.checks.bestLeader.chosen)
	}

	c.pass(t, 3*choiceMargin)
	if leader := c.mustLead(t); leader.id == 3 || c.report.PlacementTransfers != 1 || c.checks.bestLeader.judged == 0 {
		t.Errorf("%s leads after %d transfers, and was judged %d times",
			leader.id, c.report.PlacementTransfers, c.checks.bestLeader.judged)
	}
}

func TestLeaderStaysUnlessPlacementHasAReasonAndIsAllowed(t *testing.T) {
	// A reason is acted on after the calm period, and a priority within seconds.
	const (
		forDistance = placement.CalmPeriod + 20*time.Second
		forPriority = 15 * time.Second
	)
	favorite := priorities(0, 1)

	for name, tt := range map[string]struct {
		set       func(cfg *Config)
		wait      time.Duration
		transfers int
	}{
		"local network": {wait: forDistance, set: func(*Config) {}},
		"equal distances": {wait: forDistance, set: func(cfg *Config) {
			cfg.hooks.delay = func(_, _ *member) time.Duration { return 30 * time.Millisecond }
		}},
		"distant leader": {wait: forDistance, transfers: 1, set: func(cfg *Config) {
			cfg.hooks.delay = thirdIsAway(20 * time.Millisecond)
		}},
		"favorite": {wait: forPriority, transfers: 1, set: func(cfg *Config) { cfg.priority = favorite }},
		"favorite in a mixed cluster": {wait: forPriority, set: func(cfg *Config) {
			cfg.priority = favorite
			cfg.Mixed = true
		}},
		"favorite without leader-transfer": {wait: forPriority, set: func(cfg *Config) {
			cfg.priority = favorite
			if err := cfg.Disable("leader-transfer"); err != nil {
				panic(err)
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := lightlyLoaded(1, 3)
			tt.set(&cfg)
			c := startedCluster(t, cfg, 3, false)

			c.pass(t, tt.wait)
			moved := c.mustLead(t).id != 3
			if got := c.report.PlacementTransfers; got != tt.transfers || moved != (got > 0) {
				t.Errorf("%d transfers, want %d; leadership has moved: %v", got, tt.transfers, moved)
			}
		})
	}
}

// checkCallsDuringTransfer has the third member hand over to a favorite while the clients are busy, and checks
// that all their calls succeed.
func checkCallsDuringTransfer(t *testing.T, seed uint64, members int, rtt time.Duration) {
	cfg := lightlyLoaded(seed, members)
	cfg.priority = priorities(1)
	cfg.hooks.delay = thirdIsAway(rtt)
	cfg.hooks.think = think / 5
	c := startedCluster(t, cfg, 3, false)

	first := len(c.clients.calls)
	before := c.report.PlacementTransfers
	for c.report.PlacementTransfers == before && c.net.Now() < time.Minute {
		c.pass(t, checkInterval)
	}
	c.pass(t, time.Second)
	c.clients.stop()
	c.pass(t, 2*callTimeout)

	calls := c.clients.calls[first:]
	if leader := c.mustLead(t); leader.id != 1 || len(calls) == 0 {
		t.Fatalf("%s leads after %d calls, want member 1", leader.id, len(calls))
	}
	for _, call := range calls {
		if call.end == 0 {
			t.Errorf("a call to %s at %v has failed (put: %v, rejected: %v)", call.by.id, call.at, call.put, call.rejected)
		}
	}
}

func TestNoCallFailsDuringATransferForPlacement(t *testing.T) {
	t.Run("local", func(t *testing.T) { checkCallsDuringTransfer(t, 1, 3, 2*localDelay) })
	t.Run("distant", func(t *testing.T) { checkCallsDuringTransfer(t, 1, 3, 140*time.Millisecond) })
}

func TestOrdinarySeedWithPrioritiesHasTransfersForPlacement(t *testing.T) {
	cfg := lightlyLoaded(2, 3)
	cfg.Failovers = 2
	cfg.Duration = 25 * time.Second
	if r := run(t, cfg); r.Failed() || r.PlacementTransfers == 0 {
		t.Errorf("%d transfers for placement, with the failures %v", r.PlacementTransfers, r.Failures)
	}
}

// E8: "at most MaxTransfersPerHour transfers for placement in any hour".
func TestBoundOnTransfersAppliesToEveryHour(t *testing.T) {
	c := clusterOf(t, Config{})
	for _, m := range c.members {
		m.kill() // This makes the hours cheap.
	}

	n := c.members[0].node
	for range 2 * placement.MaxTransfersPerHour {
		c.checks.moveBound.moved(n)
		c.net.Advance(time.Hour/placement.MaxTransfersPerHour + time.Second)
	}
	c.checks.moveBound.moved(n)
	if c.report.Failed() {
		t.Fatalf("transfers at the highest rate have failed: %v", c.report.Failures)
	}

	c.checks.moveBound.moved(n)
	if !c.report.Failed() {
		t.Error("one more transfer has passed")
	}
}
