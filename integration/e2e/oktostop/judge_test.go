//go:build long

package oktostop

import (
	"errors"
	"slices"
	"testing"

	"github.com/raftdv/dv/integration/rig/netns"
)

var (
	errWrongYes = errors.New("the answer was yes, but writes failed after the member had stopped")
	errWrongNo  = errors.New("the answer was no, but a healthy and directly connected majority remained")
	errOutage   = errors.New("writes failed although a healthy and directly connected majority remained")
)

// An outcome records what happened in one state.
type outcome struct {
	state state
	// leaderless lists the members that had no leader because of a cut link with the leader.
	leaderless []int
	yes        bool // the answer
	luckyYes   bool // whether any of many answers without --wait was yes; only with recurring faults
	wrote      bool // whether the cluster accepted writes after the target had stopped
}

// judge returns an error if the answer was wrong, or if the cluster should have accepted writes and did not.
func judge(o outcome) error {
	switch {
	case o.state.restIsHealthy() && !o.wrote:
		return errOutage
	case o.mustBeYes() && !o.yes:
		return errWrongNo
	case o.yes && !o.wrote:
		return errWrongYes
	}
	return nil
}

// mustBeYes reports whether the rest is healthy even without the leaderless members.
func (o outcome) mustBeYes() bool {
	s := o.state
	s.members = slices.Clone(s.members)
	for _, i := range o.leaderless {
		s.members[i].condition = lagging
	}
	return s.restIsHealthy()
}

// restIsHealthy reports whether the members other than the target include a majority of the voters that are
// healthy, and between which no link is cut in either direction.
func (s state) restIsHealthy() bool {
	return s.extendsToMajority(nil, 0)
}

// extendsToMajority reports whether the voters from index next onward can complete group to such a majority.
func (s state) extendsToMajority(group []int, next int) bool {
	if len(group) > s.voters/2 {
		return true
	}

	for i := next; i < s.voters; i++ {
		available := i != s.target && s.members[i].condition == healthy
		separated := slices.ContainsFunc(group, func(j int) bool { return s.isCut(i, j) || s.isCut(j, i) })
		if available && !separated && s.extendsToMajority(append(group, i), i+1) {
			return true
		}
	}
	return false
}

func TestLeaderlessMemberExcusesANoOnlyIfTheMajorityNeedsIt(t *testing.T) {
	for voters, want := range map[int]error{3: nil, 5: errWrongNo} {
		s := state{voters: voters, members: make([]member, voters), cuts: netns.Both(0, 1)}
		if got := judge(outcome{state: s, leaderless: []int{1}, wrote: true}); !errors.Is(got, want) {
			t.Errorf("%d voters: got %v, want %v", voters, got, want)
		}
	}
}

func TestJudgeRejectsExactlyTheWrongAnswers(t *testing.T) {
	// The target is member 0.
	tests := []struct {
		name    string
		state   state
		wrote   bool
		wantYes error
		wantNo  error
	}{
		{
			name:   "dead target",
			state:  state{voters: 3, members: []member{{condition: dead}, {}, {}}},
			wrote:  true,
			wantNo: errWrongNo,
		},
		{
			name:    "learner in place of a dead voter",
			state:   state{voters: 3, members: []member{{}, {condition: dead}, {}, {}}},
			wantYes: errWrongYes,
		},
		{
			name:    "one-way link",
			state:   state{voters: 3, members: make([]member, 3), cuts: []netns.Link{{From: 2, To: 1}}},
			wantYes: errWrongYes,
		},
		{
			name:   "isolated voter outside the majority",
			state:  state{voters: 5, members: make([]member, 5), cuts: netns.Around(1, 5)},
			wrote:  true,
			wantNo: errWrongNo,
		},
		{
			name:  "majority that is connected only indirectly",
			state: state{voters: 5, members: []member{4: {condition: dead}}, cuts: netns.Both(1, 3)},
			wrote: true,
		},
		{
			name:    "outage without a fault",
			state:   state{voters: 3, members: make([]member, 3)},
			wantYes: errOutage,
			wantNo:  errOutage,
		},
	}

	for _, test := range tests {
		for yes, want := range map[bool]error{true: test.wantYes, false: test.wantNo} {
			got := judge(outcome{state: test.state, yes: yes, wrote: test.wrote})
			if !errors.Is(got, want) {
				t.Errorf("%s, yes=%t: got %v, want %v", test.name, yes, got, want)
			}
		}
	}
}
