package simulate

import (
	"slices"
	"testing"
	"time"
)

// Members must route around each kind of partial partition through relays, even without ordered
// delivery. The time limit is one and a half idle heartbeat intervals, plus the delay before a
// relay is requested and the time to connect it.
func TestRelaysBypassPartialPartitionsWithoutOrderedDelivery(t *testing.T) {
	const bound = 450 * time.Millisecond
	for name, keep := range map[string]func(a, b int) bool{
		"one link": func(a, b int) bool { return a != 0 || b != 1 },
		"hub":      func(a, b int) bool { return a == 1 || b == 1 },
		"bridge":   func(a, b int) bool { return a == 2 || b == 2 || (a < 2) == (b < 2) },
		"chain":    func(a, b int) bool { return b-a == 1 },
	} {
		t.Run(name, func(t *testing.T) {
			r := newDetectionRun(t, 1, 5)
			k := &cuts{c: r.cluster}
			links := between(r.ordered, keep)

			for _, route := range []int{relayRoute, directRoute} {
				k.set(links)
				if route == directRoute {
					k.set(nil)
				}
				r.net.Advance(bound)
				for _, l := range links {
					if got, _ := l[0].node.eng.Router().Status(l[1].id); got.Route != route {
						t.Errorf("route from %s to %s = %d after %v, want %d",
							l[0].id, l[1].id, got.Route, bound, route)
					}
				}
			}

			usesViews := func(m *member) bool { return m.node.eng.Endpoint() != nil || m.disk.votes != nil }
			if slices.ContainsFunc(r.members, usesViews) {
				t.Error("a member runs the group membership protocol or has stored its state, " +
					"although ordered delivery is off")
			}
		})
	}
}

// TestRollingRestartSwitchesOrderedDeliveryOffAndOn switches ordered delivery off and on again. The members
// keep the membership state that they stored while it was first on.
func TestRollingRestartSwitchesOrderedDeliveryOffAndOn(t *testing.T) {
	direct := false
	cfg := Config{Seed: 2, Members: 3, Options: Options{Relays: true, Ordered: true}}
	cfg.hooks.direct = func(*member) bool { return direct }
	c := clusterOf(t, cfg)
	c.clients.start()
	c.net.Advance(3 * time.Second)

	for _, direct = range []bool{true, false} {
		for _, m := range c.members {
			m.kill()
			m.start()
			acked := c.report.Acked
			c.net.Advance(4 * time.Second)
			if c.report.Acked == acked {
				t.Errorf("no write was acknowledged after %s restarted (ordered delivery disabled: %v)", m.id, direct)
			}
		}

		before := c.report.OrderedMessages
		c.net.Advance(time.Second)
		if (c.report.OrderedMessages == before) != direct {
			t.Errorf("%d messages used ordered delivery (ordered delivery disabled: %v)",
				c.report.OrderedMessages-before, direct)
		}
	}

	c.checks.orders.settled()
	if c.report.Failed() {
		t.Errorf("checks failed: %v", c.report.Failures)
	}
}

// Without relays, a cut link stalls the order until one of its ends has left the view. Raft must keep
// its leader and go on committing, although all members compete for turns.
func TestRaftStaysAvailableWhileLinkIsCutWithoutRelays(t *testing.T) {
	for name, cutsLeader := range map[string]bool{"between followers": false, "at the leader": true} {
		t.Run(name, func(t *testing.T) {
			c := clusterOf(t, Config{Seed: 2, Members: 3, Options: Options{Ordered: true}})
			c.net.Advance(5 * time.Second)
			leader := c.leader()
			term := leader.node.term
			ends := slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return m == leader })
			if cutsLeader {
				ends[1] = leader
			}

			k := &cuts{c: c}
			k.set(between(ends, func(a, b int) bool { return false }))
			c.net.Advance(5 * time.Second)

			applied := leader.node.applied
			if err := leader.node.rn.Propose(nil); err != nil {
				t.Fatal(err)
			}
			c.net.Advance(500 * time.Millisecond)
			if leader.node.term != term || leader.node.applied <= applied {
				t.Errorf(
					"the leader went from term %d to %d and from index %d to %d, want the same term and a higher index",
					term, leader.node.term, applied, leader.node.applied)
			}

			k.set(nil)
			c.net.Advance(3 * time.Second)
			before := c.report.OrderedMessages
			if err := leader.node.rn.Propose(nil); err != nil {
				t.Fatal(err)
			}
			c.net.Advance(time.Second)
			if c.report.OrderedMessages == before {
				t.Error("ordered delivery did not resume after the link was restored")
			}
		})
	}
}
