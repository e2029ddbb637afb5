//go:build long

package etcddv

import (
	"context"
	"errors"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	faultsPerKind = 20
	// faultLength is how long a fault lasts, and calmLength how long the cluster then runs without one.
	// A member that returns sooner makes the failure detector more patient.
	faultLength = 2 * time.Second
	calmLength  = 2 * time.Second
	// maxHoldMs is the bound of invariant O9.
	maxHoldMs = 300
)

// An orderFault injects the fault with the given number, and returns the function that ends it.
type orderFault func(c *testCluster, network *netns.Network, number int) (end func())

func killLeader(c *testCluster, _ *netns.Network, _ int) func() {
	leader, _ := c.roles()
	leader.Kill()
	return func() { c.check(leader.Restart(c.t.Context())) }
}

func pauseLeader(c *testCluster, _ *netns.Network, _ int) func() {
	leader, _ := c.roles()
	c.check(leader.Pause())
	return func() { c.check(leader.Resume()) }
}

// cutLink cuts each link in turn, so that two of three cuts involve the leader.
func cutLink(c *testCluster, network *netns.Network, number int) func() {
	size := len(c.Members())
	c.check(network.Only(netns.Both(number%size, (number+1)%size)))
	return func() { c.check(network.Only(nil)) }
}

// This test checks invariants O8 and O9 on real processes. It needs an idle machine, because bypassing
// is the right answer to members that get no CPU time.
func TestOrdinaryFaultsCauseNoBypassing(t *testing.T) {
	for name, fault := range map[string]orderFault{"kill": killLeader, "pause": pauseLeader, "cut": cutLink} {
		t.Run(name, func(t *testing.T) {
			network, err := netns.New(t.Context(), 3)
			if errors.Is(err, guard.ErrUnavailable) {
				testenv.SkipOrFail(t, err.Error(), testenv.Bridges()...)
			}
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { network.Close() })

			c := startOrderedClusterAt(t, network.Placement)
			c.ledger = ledger.New(load.Prefix)

			var kvs []clientv3.KV
			for _, m := range c.Members() {
				kvs = append(kvs, c.client(m))
			}
			writers := load.Writers(len(kvs), kvs, time.Second, c.ledger).Start(t.Context(), nil)
			defer writers.Finish()
			task.Sleep(t.Context(), 2*calmLength)

			// The first election of a cluster precedes its first view, and does not count.
			var longestHold float64
			since := time.Now()
			for number := range faultsPerKind {
				end := fault(c, network, number)
				task.Sleep(t.Context(), faultLength)
				end()
				c.awaitFullView()
				task.Sleep(t.Context(), calmLength)

				for _, m := range c.Members() {
					o := c.order(m)
					longestHold = max(longestHold, o.LongestHold)
					if o.LastBypass.After(since) || o.Bypassing != "" || len(o.Mismatches) > 0 {
						t.Errorf("fault %d: %s has bypassed the order or found another digest: %+v", number+1, m.Name, o)
					}
				}
				since = time.Now()
			}

			t.Logf("%d faults and %d writes; the longest hold took %.0f ms", faultsPerKind, c.ledger.Writes(), longestHold)
			if longestHold > maxHoldMs {
				t.Errorf("a message was held for %.0f ms, want at most %d", longestHold, maxHoldMs)
			}
			writers.Finish()
			c.verify()
		})
	}
}

func (c *testCluster) order(m *cluster.Member) (o *status.Order) {
	c.t.Helper()
	c.repeat(m.Name+" reports its state", func(ctx context.Context) error {
		states, err := m.States(ctx)
		if err == nil {
			o = states[0].Order
		}
		return err
	})
	return o
}
