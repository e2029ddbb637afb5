//go:build e2e

package simulate

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/core/election"
)

// TestInvariantsHoldAndInjectedBugsAreCaught runs seeds that must satisfy every invariant, and planted bugs that must each
// violate one. It prints one summary line per invariant.
func TestInvariantsHoldAndInjectedBugsAreCaught(t *testing.T) {
	mode, err := election.ParseMode(*elections)
	if err != nil {
		t.Fatal(err)
	}
	broken := map[string]int{}
	seeds, sum := 0, newSummary()
	t.Run("seeds", func(t *testing.T) {
		var configs []Config
		for _, members := range testMembers {
			for i := range *testSeeds {
				configs = append(configs, Config{Seed: *firstSeed + uint64(i), Members: members, Elections: mode, Failovers: 2, Relays: true, Ordered: members <= 5 && (i+members/2)%2 == 0, Rollbacks: 2 * (i % 2), EarlyCommit: i%2 == 0, Leases: i%2 == 0, Retries: true, Audit: true, Strict: i%2 == 0})
			}
		}
		for i := range *testSeeds {
			// The seeds begin one later, so that two of them include one with a mixed cluster.
			configs = append(configs, Config{Seed: *firstSeed + 1 + uint64(i), Members: 3 + i/2%2*2, Elections: mode, Failovers: 2, Relays: true, Rollbacks: 2 * (i % 2), EarlyCommit: i%2 == 0, Leases: i%2 == 0, Retries: true, Audit: true, Pipeline: true})
		}
		for _, cfg := range configs {
			r := run(t, cfg)
			seeds++
			sum.add(r)
			if r.Failed() {
				r.Write(os.Stdout)
				t.Errorf("check failed: %v; replay with: %s", r.Failures[0], r.Replay())
			}
			for _, f := range r.Failures {
				broken[f.Check]++
			}
		}
	})
	caught, planted := map[string]int{}, map[string]int{}
	for _, p := range slices.Concat(plants, orderPlants, earlyPlants, confirmPlants, retryPlants, pipelinePlants, diskPlants, auditPlants) {
		t.Run("planted/"+p.check+"/"+p.name, func(t *testing.T) {
			id, _, _ := strings.Cut(p.check, ":")
			planted[id]++
			if r := p.run(t); r == nil {
				t.Errorf("check %q did not catch the planted bug", p.check)
			} else {
				caught[id]++
				t.Logf("%+v", r.Failures[0])
			}
		})
	}
	for _, id := range invariants {
		line := fmt.Sprintf("%s holds", id)
		for check, n := range broken {
			if of(check, id) {
				line = fmt.Sprintf("%s IS BROKEN in %d", id, n)
			}
		}
		line += fmt.Sprintf(" in %d seeds (n = %s), ", seeds, strings.Trim(strings.ReplaceAll(fmt.Sprint(testMembers), " ", ", "), "[]"))
		if evidence, ok := sum.evidence(id); ok {
			line += evidence + ", "
			if seeds > 0 && mode == election.On && strings.HasPrefix(evidence, "0 ") {
				t.Errorf("the simulations never exercised invariant %s: %s", id, evidence)
			}
		}
		switch {
		case planted[id] == 0:
			line += "NO BUG WAS PLANTED"
			t.Errorf("no injected bug tests the checker of invariant %s", id)
		case caught[id] < planted[id]:
			line += fmt.Sprintf("PLANTED BUG NOT CAUGHT (%d of %d)", caught[id], planted[id])
		default:
			line += fmt.Sprintf("planted bug caught (%d of %d)", caught[id], planted[id])
		}
		fmt.Println(line)
	}
}
