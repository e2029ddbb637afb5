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
	storms    = flag.Int("storms", 1, "seeds of each size in TestStorms")
	stormSeed = flag.Uint64("storm", 1, "first seed of TestStorms")
)

// TestStorms: no fault breaks an invariant, and everything works when the faults are over. `-storms
// 1000 -storm 1`; a failure names its seed.
func TestStorms(t *testing.T) {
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
				t.Errorf("the storm did not do anything: %+v", sum)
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

// TestStormsDetectPlantedBugs: each planted bug breaks the expected check in one of a few storms.
func TestStormsDetectPlantedBugs(t *testing.T) {
	lossy := func(c *sim.Config) { c.TicketTimeout, c.Faults.Loss = 5*time.Millisecond, 0.5 }
	for _, b := range []struct {
		name  string
		how   []error // none: nothing is planted
		plant func(*cluster)
		cfg   EndpointConfig
		net   func(*sim.Config)
	}{
		{name: "none, with many losses", net: lossy},
		{name: "a ballot that stands still is left alone", how: []error{errV2}, cfg: EndpointConfig{BallotTimeout: time.Hour}},
		{name: "a sender does not wait for a majority", how: []error{errO4}, plant: func(c *cluster) {
			c.tamperActions = func(m *member, a *Actions) {
				k := m.core
				for s := k.nextDeliverable(nil); k.rank >= 0 && s == &k.streams[k.rank] && !k.barrier.Barrier().Before(s.messages[s.delivered].timestamp); s = k.nextDeliverable(nil) {
					k.deliverNext(s, false)
				}
				a.Events, k.output.Events = append(a.Events, k.output.Events...), nil
			}
		}},
		{name: "lost frames stay lost", how: []error{errV2, errLoss}, plant: func(c *cluster) { c.ignoreLosses = true }, net: lossy},
		{name: "who is behind is not told the view", how: []error{errV2}, plant: func(c *cluster) {
			c.tamperActions = func(_ *member, a *Actions) {
				a.Sends = slices.DeleteFunc(a.Sends, func(s Send) bool { return s.Body[0] == flagView })
			}
		}},
		{name: "rows are published for news alone", how: []error{errV2}, plant: func(c *cluster) {
			c.tamperActions = func(m *member, a *Actions) { a.Publish = a.Publish && m.driver.version%2 == 0 }
		}, cfg: EndpointConfig{Heartbeat: 19 * time.Millisecond, IdleHeartbeat: 330 * time.Millisecond}},
		{name: "nobody who keeps others waiting is left out", how: []error{errV2, errLoss}, plant: func(c *cluster) {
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
					t.Fatalf("seed %d is caught as %v, want %v", seed, c.err, b.how)
				}
			}
			if len(b.how) > 0 {
				t.Errorf("not caught as %v", b.how)
			}
		})
	}
}

// expectedFailure is a test whose failures are wanted.
type expectedFailure struct{ *testing.T }

func (expectedFailure) Failed() bool { return false }

// TestSimulationIsDeterministic: two runs of one seed are the same, event for event.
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
		t.Errorf("hash %x after %d events, then %x after %d", h1, n1, h2, n2)
	}
}
