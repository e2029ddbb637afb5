//go:build !race

package fabrictest

import "testing"

const raceEnabled = false

// TestNoRaceSuiteFindsRacyPlantedBugs: bugs that are data races are found by what they do, too.
func TestNoRaceSuiteFindsRacyPlantedBugs(t *testing.T) {
	found := map[string]bool{}
	for i := range planted {
		if p := &planted[i]; races[p.bug] {
			found[p.bug] = true
			t.Run(p.bug+" - "+p.name, p.find)
		}
	}
	for bug := range races {
		if !found[bug] {
			t.Errorf("no case is to find that %q", bug)
		}
	}
}
