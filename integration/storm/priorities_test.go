package storm

import (
	"slices"
	"testing"
)

func TestPrioritiesNameMembersOrSitesAndSpareStock(t *testing.T) {
	s := mustParse(t, `
name: priorities
matrix: {transport: [stock, dv], members: 5, low: -100}
sites: {east: m1+m3, west: m2+m4+m5}
distances: {east<->west: 4ms}
priorities: {east: 10, m4 + m5: $low}
`)

	if got := s.Cells[0].Priorities; got != nil {
		t.Errorf("stock etcd has the priorities %v, want none", got)
	}
	if got, want := s.Cells[1].Priorities, []int{10, 0, 10, -100, -100}; !slices.Equal(got, want) {
		t.Errorf("the priorities are %v, want %v", got, want)
	}
}

// After the crash, any member may win. The favorite takes over when it is back, unless the operator has chosen
// another leader and that one is still there.
func TestFavoriteTakesOverInSimulatedTrials(t *testing.T) {
	const crash = "timeline: [{fault: crash, target: m2, for: 1s}]\n"
	for text, want := range map[string]float64{
		crash + "first_leader: m2\n":                      1,
		crash + "first_leader: m2\npriorities: {m2: 1}\n": 2,
		"first_leader: m1\npriorities: {m2: 1}\n":         0,
	} {
		s := mustParse(t, "name: favorite\nduration: 25s\nworkload: {rate: 5}\nseeds: {count: 1}\n"+text)
		sum := summarize(t, s, t.TempDir(), Selection{}, s.Simulate)
		if got := sum.values(Simulated, 0, "elections").Stat("max"); got != want {
			t.Errorf("%v elections, want %v with:\n%s", got, want, text)
		}
	}
}
