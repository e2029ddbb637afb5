//go:build long

package endpoint

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/order/ordertest"
)

// Each planted bug must trigger the expected checker within a few seeds.
func TestRandomFaultSimulationDetectsPlantedBugs(t *testing.T) {
	for _, b := range []struct {
		name  string
		how   []error // acceptable failures
		plant func(*cluster)
		cfg   Config
		net   func(*sim.Config)
	}{
		{name: "stalled ballots never time out", how: []error{errV2}, cfg: Config{BallotTimeout: time.Hour}},
		{name: "a sender does not wait for a majority", how: []error{errO4}, plant: func(c *cluster) {
			c.tamperActions = func(m *member, a *Actions) {
				k := m.core
				for {
					s := k.nextDeliverable(nil)
					own := k.rank >= 0 && s == &k.streams[k.rank]
					if !own || k.viewChange.Barrier().Before(s.messages[s.delivered].timestamp) {
						break
					}
					k.deliverNext(s, false)
				}
				a.Events, k.output.Events = append(a.Events, k.output.Events...), nil
			}
		}},
		{
			name:  "lost frames are not retransmitted",
			how:   []error{errV2, errLoss},
			plant: func(c *cluster) { c.ignoreLosses = true },
			net:   lossy,
		},
		{name: "lagging members are not sent the view", how: []error{errV2}, plant: func(c *cluster) {
			c.tamperActions = func(_ *member, a *Actions) {
				a.Sends = slices.DeleteFunc(a.Sends, func(s Send) bool { return s.Body[0] == flagView })
			}
		}},
		{name: "row publications are suppressed", how: []error{errV2}, plant: func(c *cluster) {
			c.tamperActions = func(m *member, a *Actions) { a.Publish = a.Publish && m.driver.version%2 == 0 }
		}, cfg: Config{Heartbeat: 19 * time.Millisecond, IdleHeartbeat: 330 * time.Millisecond}},
		{name: "stalled members are not excluded", how: []error{errV2, errLoss}, plant: func(c *cluster) {
			c.tamperActions = func(m *member, a *Actions) {
				if m.id == 1 && c.net.Now() > 5*time.Second {
					m.driver.endpoint.core.full = true
				}
			}
		}, cfg: Config{StallAfter: time.Hour}},
	} {
		t.Run(b.name, func(t *testing.T) {
			for seed := uint64(1); seed < 30; seed++ {
				r := rand.New(rand.NewPCG(seed, 3))
				b.cfg.Window = 16
				storm := ordertest.Storm(seed, r)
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
			t.Errorf("no seed failed with %v", b.how)
		})
	}
}
