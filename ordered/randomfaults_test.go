package ordered

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/sim"
)

var (
	storms    = flag.Int("storms", 1, "number of seeds per group size in TestRandomFaultsKeepInvariants and TestDropsFullQueuesAndClockJumpsKeepInvariants")
	stormSeed = flag.Uint64("storm", 1, "first seed of the randomized tests")
)

// TestRandomFaultsKeepInvariants checks that random faults violate no invariant, and that the group recovers when they
// end. Use -storms to set the number of seeds and -storm to set the first one. A failure reports
// its seed.
func TestRandomFaultsKeepInvariants(t *testing.T) {
	for _, n := range []int{2, 3, 4, 5, 7} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			var sum struct{ views, delivered, refused, kills, lost, configs int }
			for seed := *stormSeed; seed < *stormSeed+uint64(*storms); seed++ {
				r := rand.New(rand.NewPCG(seed, uint64(n)))
				c := newCluster(t, n, stormOf(seed, r), EndpointConfig{Settings: Settings{Window: 16}})
				c.storm(r, 20*time.Second)
				c.checkRecovery(20 * time.Second)
				if c.err != nil {
					t.Fatalf("seed %d: %v", seed, c.err)
				}
				sum.views, sum.delivered, sum.refused = sum.views+c.counts.views, sum.delivered+c.counts.delivered, sum.refused+c.counts.refused
				sum.kills, sum.lost, sum.configs = sum.kills+c.counts.kills, sum.lost+c.counts.lost, sum.configs+c.counts.configs
			}
			t.Logf("%+v", sum)
			if sum.delivered == 0 || sum.views < *storms*n {
				t.Errorf("test is ineffective: too few deliveries or view changes: %+v", sum)
			}
		})
	}
}

func stormOf(seed uint64, r *rand.Rand) sim.Config {
	often := time.Duration(1+r.IntN(5)) * time.Second
	f := sim.Faults{
		Delay: 200 * time.Microsecond, Jitter: time.Duration(r.IntN(2000)) * time.Microsecond,
		Loss: r.Float64() * 0.1, Duplicate: r.Float64() * 0.05, Reorder: r.Float64() * 0.05,
		CutEvery: often, CutFor: time.Duration(r.IntN(3000)) * time.Millisecond,
		PauseEvery: often, PauseFor: time.Duration(r.IntN(2000)) * time.Millisecond,
		StallEvery: often, StallFor: time.Duration(r.IntN(3000)) * time.Millisecond,
		KillEvery: 2 * often, KillFor: time.Duration(r.IntN(2000)) * time.Millisecond,
		ClockError: time.Duration(r.IntN(1000)) * time.Microsecond,
	}
	return sim.Config{Seed: seed, Faults: f, TicketTimeout: time.Duration(1+r.IntN(2)*50) * 50 * time.Millisecond}
}

// Each planted bug must trigger the expected checker within a few seeds.
func TestRandomFaultSimulationDetectsPlantedBugs(t *testing.T) {
	lossy := func(c *sim.Config) { c.TicketTimeout, c.Faults.Loss = 5*time.Millisecond, 0.5 }
	for _, b := range []struct {
		name  string
		how   []error // acceptable failures; empty if no bug is planted
		plant func(*cluster)
		cfg   EndpointConfig
		net   func(*sim.Config)
	}{
		{name: "no bug, heavy loss", net: lossy},
		{name: "stalled ballots never time out", how: []error{errV2}, cfg: EndpointConfig{BallotTimeout: time.Hour}},
		{name: "a sender does not wait for a majority", how: []error{errO4}, plant: func(c *cluster) {
			c.tamperActions = func(m *member, a *Actions) {
				k := m.core
				for s := k.nextDeliverable(nil); k.rank >= 0 && s == &k.streams[k.rank] && !k.barrier.Barrier().Before(s.messages[s.delivered].timestamp); s = k.nextDeliverable(nil) {
					k.deliverNext(s, false)
				}
				a.Events, k.output.Events = append(a.Events, k.output.Events...), nil
			}
		}},
		{name: "lost frames are not retransmitted", how: []error{errV2, errLoss}, plant: func(c *cluster) { c.ignoreLosses = true }, net: lossy},
		{name: "lagging members are not sent the view", how: []error{errV2}, plant: func(c *cluster) {
			c.tamperActions = func(_ *member, a *Actions) {
				a.Sends = slices.DeleteFunc(a.Sends, func(s Send) bool { return s.Body[0] == flagView })
			}
		}},
		{name: "row publications are suppressed", how: []error{errV2}, plant: func(c *cluster) {
			c.tamperActions = func(m *member, a *Actions) { a.Publish = a.Publish && m.driver.version%2 == 0 }
		}, cfg: EndpointConfig{Heartbeat: 19 * time.Millisecond, IdleHeartbeat: 330 * time.Millisecond}},
		{name: "stalled members are not excluded", how: []error{errV2, errLoss}, plant: func(c *cluster) {
			c.tamperActions = func(m *member, a *Actions) {
				if m.id == 1 && c.net.Now() > 5*time.Second {
					m.driver.endpoint.core.full = true
				}
			}
		}, cfg: EndpointConfig{StallAfter: time.Hour}},
	} {
		t.Run(b.name, func(t *testing.T) {
			for seed := uint64(1); seed < 30 && (len(b.how) > 0 || seed < 5); seed++ {
				r := rand.New(rand.NewPCG(seed, 3))
				b.cfg.Window = 16
				storm := stormOf(seed, r)
				if b.net != nil {
					b.net(&storm)
				}
				c := newCluster(expectedFailure{t}, 3, storm, b.cfg)
				if b.plant != nil {
					b.plant(c)
				}
				c.storm(r, 10*time.Second)
				c.checkRecovery(10 * time.Second)
				if slices.ContainsFunc(b.how, func(e error) bool { return errors.Is(c.err, e) }) {
					return
				}
				if c.err != nil {
					t.Fatalf("seed %d failed with %v, want %v", seed, c.err, b.how)
				}
			}
			if len(b.how) > 0 {
				t.Errorf("no seed failed with %v", b.how)
			}
		})
	}
}

// expectedFailure wraps a test whose simulation is expected to fail, so that the simulator does not
// log its seed.
type expectedFailure struct{ *testing.T }

func (expectedFailure) Failed() bool { return false }

// Two runs with the same seed must produce identical event traces.
func TestSimulationIsDeterministic(t *testing.T) {
	run := func() (uint64, uint64) {
		r := rand.New(rand.NewPCG(5, 5))
		c := newCluster(t, 4, stormOf(5, r), EndpointConfig{Settings: Settings{Window: 16}})
		c.storm(r, 3*time.Second)
		c.checkRecovery(10 * time.Second)
		return c.net.Hash(), c.net.Events()
	}
	h1, n1 := run()
	if h2, n2 := run(); h1 != h2 || n1 != n2 {
		t.Errorf("first run has hash %x after %d events, second run has %x after %d", h1, n1, h2, n2)
	}
}
