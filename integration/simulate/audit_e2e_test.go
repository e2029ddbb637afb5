//go:build e2e

package simulate

import (
	"testing"
	"time"

	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/audit/byzantine"
)

// The auditors must reach the expected verdict on every attack (invariant A1) without accusing an
// honest member (A2).
func TestByzantineAttacksReceiveExpectedVerdicts(t *testing.T) {
	for i, a := range byzantine.Attacks {
		for _, members := range testMembers {
			o := attack(t, a.Name, Config{Seed: *firstSeed + uint64(i), Members: members}, nil)
			if t.Logf("%s, %d members: %v", a.Name, members, o); !o.Is(a.Want) {
				t.Errorf("attack %s with %d members did not get the expected verdict %q", a.Name, members, a.Want)
			}
		}
	}
}

// A leader that is proven to be Byzantine is replaced if a majority quarantines it, and is not
// reelected while that majority is alive. The quarantine is lifted when the cluster needs the
// member for a quorum.
func TestProvenByzantineLeaderIsQuarantinedByMajority(t *testing.T) {
	works := func(c *cluster, when string) {
		t.Helper()
		before := c.report.Acked
		if c.net.Advance(2 * time.Second); c.report.Acked == before {
			t.Errorf("%d members, %s: no write was acknowledged", c.size(), when)
		}
	}
	for _, members := range testMembers {
		cfg := Config{Seed: 2, Members: members, Ordered: members == 3}
		cfg.hooks.auditor = func(_ *node, c *audit.Config) { c.Quarantine = true }
		o := attack(t, "two-endorsements", cfg, func(c *cluster) {
			n, leader := c.member(attackerID).node, c.leader()
			if leader == nil || leader == n.m {
				t.Fatalf("%d members: the attacker was not replaced as leader", members)
			}
			if o := leader.node.eng.Endpoint(); o != nil {
				if v, _ := o.Barrier().View(); len(v.Members) != members-1 {
					t.Errorf("%d members: view has members %v, want all but the attacker", members, v.Members)
				}
			}
			term, applied := leader.node.term, n.applied
			leader.node.rn.TransferLeader(attackerID)
			n.must(n.rn.Campaign())
			c.net.Advance(2 * time.Second)
			if works(c, "held"); c.leader() != leader || leader.node.term != term || n.applied == applied {
				t.Errorf("%d members: the attacker disrupted the leader or stopped applying entries", members)
			}
			for range members / 2 {
				c.leader().kill()
				c.net.Advance(5 * time.Second)
			}
			works(c, "no majority without the attacker")
		})
		if len(o.Found[audit.Quarantined]) != members-1 || len(o.Found[audit.Released]) != members/2 {
			t.Errorf("%d members: findings = %v, want quarantine by all honest members and release by the survivors", members, o.Found)
		}

		cfg.hooks.auditor = func(n *node, c *audit.Config) { c.Quarantine = n.m.id == 1 }
		if o := attack(t, "two-endorsements", cfg, func(c *cluster) { works(c, "quarantine enabled on one member") }); len(o.Found[audit.Quarantined]) > 0 {
			t.Errorf("%d members: a single member quarantined the leader", members)
		}
	}
}
