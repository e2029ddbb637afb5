//go:build e2e

package simulate

import (
	"bytes"
	"math"
	"testing"

	"github.com/raftdv/dv/internal/core/audit/byzantine"
)

// The auditors must reach the expected verdict on every attack (invariant A1) without accusing an
// honest member (A2).
func TestByzantineAttacksReceiveExpectedVerdicts(t *testing.T) {
	checkVerdicts(t, Config{Members: 3}, Config{Members: 3, Options: Options{Strict: true}})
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
					t.Errorf("attack %s with %d members (strict: %v) has forked the log",
						a.Name, cfg.Members, cfg.Strict)
				}
			})

			t.Logf("%s, %d members, strict %v: %v", a.Name, cfg.Members, cfg.Strict, o)
			if !o.Is(want) {
				t.Errorf("attack %s with %d members (strict: %v) did not get the verdict %q",
					a.Name, cfg.Members, cfg.Strict, want)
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
