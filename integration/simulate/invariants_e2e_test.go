//go:build e2e

package simulate

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
)

// invariantRuns returns runs with the defaults of etcd-dv in every cluster size, and runs with each departure.
func invariantRuns() (runs []Config) {
	for i := range *testSeeds {
		defaults := Config{Seed: *firstSeed + uint64(i), Options: engine.Defaults(), Failovers: 2, Overloads: 1}
		for _, members := range testMembers {
			defaults.Members = members
			runs = append(runs, defaults)
		}

		// The departures alternate between three and five members.
		odd := i%2 == 1
		defaults.Members = testMembers[i%2]

		ordered := defaults
		ordered.Ordered = true
		ordered.EarlyCommit = !odd
		ordered.Strict = !odd

		late := defaults
		late.EarlyCommit = odd
		late.Mixed = odd

		rolledBack := defaults
		rolledBack.Rollbacks = 2

		nodes := defaults
		nodes.Seed = librarySeed(defaults.Seed)

		runs = append(runs, ordered, late, rolledBack, nodes)
	}

	// Only a run that goes on for minutes after its faults checks E7.
	return append(runs, scattered(placementSeed, 3))
}

// TestInvariantsHoldAndInjectedBugsAreCaught runs seeds that must satisfy every invariant, and planted bugs
// that must each violate one. It prints one summary line per invariant.
func TestInvariantsHoldAndInjectedBugsAreCaught(t *testing.T) {
	mode, err := election.ParseMode(*elections)
	if err != nil {
		t.Fatal(err)
	}

	broken := map[string]int{}
	seeds := 0
	sum := newSummary()
	t.Run("seeds", func(t *testing.T) {
		for _, cfg := range invariantRuns() {
			cfg.Elections = mode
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

	caught := map[string]int{}
	planted := map[string]int{}
	allPlants := slices.Concat(plants, orderPlants, earlyPlants, confirmPlants, retryPlants, libraryPlants, sharedReadPlants,
		diskPlants, rollbackVotePlants, auditPlants, healthPlants, placementPlants)
	for _, p := range allPlants {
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
		line += fmt.Sprintf(" in %d seeds (n = %s), ",
			seeds, strings.Trim(strings.ReplaceAll(fmt.Sprint(testMembers), " ", ", "), "[]"))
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
