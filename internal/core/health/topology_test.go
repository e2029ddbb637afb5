package health

import (
	"slices"
	"testing"

	"github.com/raftdv/dv/fabric"
)

func TestToleranceHoldsForAnyChoiceOfFailures(t *testing.T) {
	type link = [2]fabric.MemberID
	const noQuorum = -1

	// Member 1 leads, and the first members are those that work.
	for name, tc := range map[string]struct {
		voters  int
		working int
		cut     []link
		want    int
	}{
		"one voter":                  {voters: 1, working: 1, want: 0},
		"nobody works":               {voters: 1, working: 0, want: noQuorum},
		"three voters":               {voters: 3, working: 3, want: 1},
		"four voters":                {voters: 4, working: 4, want: 1},
		"four of five":               {voters: 5, working: 4, want: 1},
		"two of five":                {voters: 5, working: 2, want: noQuorum},
		"a cut at the leader":        {voters: 3, working: 3, cut: []link{{1, 2}}, want: 0},
		"a cut between followers":    {voters: 3, working: 3, cut: []link{{2, 3}}, want: 0},
		"a cut among five":           {voters: 5, working: 5, cut: []link{{2, 3}}, want: 1},
		"a star around the leader":   {voters: 5, working: 3, cut: []link{{2, 3}}, want: 0},
		"a star around a follower":   {voters: 5, working: 3, cut: []link{{1, 3}}, want: noQuorum},
		"more voters than the bound": {voters: 21, working: 21, want: maxSearched - 11},
	} {
		topology := Topology{
			Voters: tc.voters,
			Leader: 1,
			Linked: func(a, b fabric.MemberID) bool { return !slices.Contains(tc.cut, link{min(a, b), max(a, b)}) },
		}
		for i := range tc.working {
			topology.Working = append(topology.Working, fabric.MemberID(i+1))
		}

		got, ok := topology.Tolerates()
		if !ok {
			got = noQuorum
		}
		if got != tc.want {
			t.Errorf("%s: tolerates %d failures, want %d", name, got, tc.want)
		}
	}
}
