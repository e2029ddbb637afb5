package barrier_test

import (
	"context"
	"maps"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
)

// countDialsOfStart starts parties in two waves, and returns the number of dials until all have passed a phase. The
// first wave's early dials to the second are refused, so for a while many links work in one direction only.
func countDialsOfStart(t *testing.T, relays bool) int64 {
	const parties = 16
	const firstWave = 6
	var dials atomic.Int64

	inCluster(t, parties, func(t *testing.T, c *cluster) {
		countedDial := func(ctx context.Context, addr string) (net.Conn, error) {
			dials.Add(1)
			return c.network.Dial(ctx, addr)
		}

		var all []*barrier.Barrier
		for i := range parties {
			cfg := c.config(fabric.MemberID(i + 1))
			cfg.Network.Dial = countedDial
			cfg.Network.DisableRelays = !relays
			all = append(all, c.openWith(cfg))

			if len(all) == firstWave {
				synctest.Wait()
			}
		}
		c.pass(1, all...)
	})
	return dials.Load()
}

func TestRelaysAddFewDialsWhileHealthyPartiesStart(t *testing.T) {
	without := countDialsOfStart(t, false)
	with := countDialsOfStart(t, true)

	if limit := without * 5 / 4; with > limit {
		t.Errorf("the parties dialed %d times with relays and %d times without, want at most %d", with, without, limit)
	}
}

func TestCutThatExistsAtStartIsMasked(t *testing.T) {
	inCluster(t, 0, func(t *testing.T, c *cluster) {
		c.peers = map[fabric.MemberID]string{1: "http://10.0.0.1:7001", 2: "http://10.0.0.2:7001", 3: "http://10.0.0.3:7001"}
		c.network.Cut(c.peers[1], c.peers[2])

		var all []*barrier.Barrier
		for id, url := range c.peers {
			listener, dial, err := c.network.Attach(url)
			if err != nil {
				t.Fatal(err)
			}
			network := mesh.Config{ClusterID: 1, Peers: maps.Clone(c.peers), Listener: listener, Dial: dial}
			all = append(all, c.openWith(barrier.Config{ID: id, Network: network}))
		}
		c.pass(1, all...)
	})
}

func TestErrorNamesPartyByItsDecimalID(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *cluster) {
		c.peers[16] = "http://" + address(16)

		err := c.open(1).Wait(c.ctx(), 1)
		wantMissing(t, err, "parties [16]", 16)
		wantMissing(t, err, "16 has not been heard", 16)
	})
}
