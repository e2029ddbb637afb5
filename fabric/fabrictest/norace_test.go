//go:build !race

package fabrictest

import "testing"

const raceEnabled = false

// Without the race detector, the suite must detect the planted data races by their effects.
func TestSuiteFindsRacyPlantedBugs(t *testing.T) {
	found := map[string]bool{}
	for i := range planted {
		if p := &planted[i]; races[p.bug] {
			found[p.bug] = true
			t.Run(p.bug+" - "+p.name, p.find)
		}
	}
	for bug := range races {
		if !found[bug] {
			t.Errorf("no case is listed for the planted bug %q", bug)
		}
	}
}
