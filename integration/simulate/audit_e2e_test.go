//go:build e2e

package simulate

import (
	"bytes"
	"math"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/audit/byzantine"
)

// The auditors must reach the expected verdict on every attack (invariant A1) without accusing an
// honest member (A2).
func TestByzantineAttacksReceiveExpectedVerdicts(t *testing.T) {
	checkVerdicts(t, Config{Members: 3}, Config{Members: 5}, Config{Members: 3, Strict: true})
}

// checkVerdicts runs every attack on each of the given clusters.
func checkVerdicts(t *testing.T, clusters ...Config) {
	for i, a := range byzantine.Attacks {
		if a.NeedsEtcd {
			continue
		}

		for _, cfg := range clusters {
			cfg.Seed = *firstSeed + uint64(i)
			want, prevented := a.Expectation(cfg.Strict)
			o := attack(t, a.Name, cfg, func(c *cluster) {
				if prevented && honestLogsDiffer(c) {
					t.Errorf("attack %s with %d members (strict: %v) has forked the log", a.Name, cfg.Members, cfg.Strict)
				}
			})

			t.Logf("%s, %d members, strict %v: %v", a.Name, cfg.Members, cfg.Strict, o)
			if !o.Is(want) {
				t.Errorf("attack %s with %d members (strict: %v) did not get the verdict %q", a.Name, cfg.Members, cfg.Strict, want)
			}
		}
	}
}

// honestLogsDiffer reports whether two honest members have different data for one index and term.
func honestLogsDiffer(c *cluster) bool {
	seen := map[[2]uint64][]byte{}
	for _, m := range c.members {
		first, _ := m.node.log.FirstIndex()
		last, _ := m.node.log.LastIndex()
		if m.id == attackerID || last < first {
			continue
		}

		entries, _ := m.node.log.Entries(first, last+1, math.MaxUint64)
		for _, e := range entries {
			position := [2]uint64{e.GetTerm(), e.GetIndex()}
			if data, ok := seen[position]; ok && !bytes.Equal(data, e.Data) {
				return true
			}
			seen[position] = e.Data
		}
	}
	return false
}

// The negative control of the check above: without strict mode, an unsigned fork takes effect.
func TestUnsignedForkReachesLogsWithoutStrictMode(t *testing.T) {
	attack(t, "unsigned", Config{Members: 3}, func(c *cluster) {
		if !honestLogsDiffer(c) {
			t.Error("the logs of the honest members are equal")
		}
	})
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
