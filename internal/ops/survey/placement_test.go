package survey

import (
	"strings"
	"testing"

	"github.com/raftdv/dv/raftdv/status"
)

func TestPlacementIsExplained(t *testing.T) {
	voters := func(priorities ...int) (figures []status.LeaderFigures) {
		for i, priority := range priorities {
			distance := []float64{60, 0}[i]
			figures = append(figures, status.LeaderFigures{Member: idOf(i + 1), Priority: priority, Distance: &distance})
		}
		return figures
	}
	a := new(Assessment)
	for i, name := range []string{"m1", "m2"} {
		a.Members = append(a.Members, &Member{MemberHealth: status.MemberHealth{Member: idOf(i + 1), Name: name}})
	}
	a.Leader = idOf(1)

	for want, p := range map[string]status.Placement{
		"": {},
		"m1 leads because the operator has chosen it, which lasts ten minutes": {
			Reason: status.LeaderWasChosen,
		},
		"m1 leads because it has the highest priority (0)": {
			Reason: status.LeaderIsBest, Voters: voters(0, -1),
		},
		"m1 is not replaced for priority or distance, because fast elections are off": {
			Reason: status.LeaderIsNotPlaced,
		},
		"m1 is not replaced for priority or distance until m2 takes part in placing the leader": {
			Reason: status.LeaderIsNotPlaced, Abstainer: idOf(2),
		},
		"m1 leads because no healthy voter of its priority is clearly nearer to a majority (60 ms)": {
			Reason: status.LeaderIsBest, Voters: voters(0, 0),
		},
		"m1 leads because m2, which has a higher priority, is down, impaired or behind": {
			Reason: status.LeaderIsBest, Voters: voters(0, 1),
		},
		"m1 is about to hand over to m2, which is nearer to a majority (under 1 ms instead of 60 ms)": {
			Reason: status.LeaderIsMoving, Successor: idOf(2), Voters: voters(0, 0),
		},
		"m1 is about to hand over to m2, which has a higher priority (5 instead of 0); " +
			"after recent transfers, it must first stay better for 30 s": {
			Reason: status.LeaderIsMoving, Successor: idOf(2), Voters: voters(0, 5), Probation: 30_000,
		},
	} {
		// Only a follower has answered.
		p.Leader = a.Leader
		a.Members[1].State = &status.Member{Placement: &p}
		if got := a.leaderReason(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}

		p.Leader = idOf(2)
		if got := a.leaderReason(); got != "" {
			t.Errorf("the reason of another leader is shown: %q", got)
		}
	}
}

func TestOnlyItsOwnStateBlamesTheSettingsOfAVoter(t *testing.T) {
	for name, tc := range map[string]struct {
		state  *status.Member
		blamed bool
	}{
		"does not answer yet":       {},
		"does not know the members": {state: &status.Member{Placement: new(status.Placement)}},
		"awaits its peers": {
			state: &status.Member{Placement: new(status.Placement), Elections: &status.Elections{Mode: "off", ConfiguredMode: "on"}},
		},
		"has no placement": {state: new(status.Member), blamed: true},
		"only observes elections": {
			state:  &status.Member{Placement: new(status.Placement), Elections: &status.Elections{ConfiguredMode: "observe"}},
			blamed: true,
		},
	} {
		voter := &Member{MemberHealth: status.MemberHealth{Member: idOf(2), Name: "m2"}, State: tc.state}
		a := &Assessment{Members: []*Member{voter}}

		got := a.ExplainPlacement(&status.Placement{Leader: idOf(1), Reason: status.LeaderIsNotPlaced, Abstainer: idOf(2)})
		if strings.Contains(got, "m2 runs an earlier version, or has fast elections") != tc.blamed {
			t.Errorf("m2 %s, and the reason is %q", name, got)
		}
	}
}
