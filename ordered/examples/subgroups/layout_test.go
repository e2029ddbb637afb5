package main

import (
	"reflect"
	"slices"
	"testing"

	"github.com/raftdv/dv/ordered"
)

func TestLayoutMovesOnlyReplicasOfFailedMembers(t *testing.T) {
	spread := layout{{1, 2, 3}, {4, 5, 6}, {1, 2, 3}, {4, 5, 6}}
	packed := layout{{1, 2, 3}, {1, 2, 3}, {1, 2, 3}, {1, 2, 3}}
	for _, c := range []struct {
		name           string
		running        members
		failed         members
		previous, want layout
	}{
		{name: "first layout", running: members{1, 2, 3, 4, 5, 6}, want: spread},
		{name: "new member", running: members{1, 2, 3, 4}, previous: packed, want: packed},
		{name: "restarting member", running: members{1, 3, 4}, previous: packed, want: packed},
		{name: "no spare member", running: members{1, 3}, failed: members{2}, previous: packed, want: packed},
		{
			name:     "idle members take over",
			running:  members{1, 3, 4, 5, 6, 7, 8},
			failed:   members{2},
			previous: spread,
			want:     layout{{1, 3, 7}, {4, 5, 6}, {1, 3, 8}, {4, 5, 6}},
		},
		{
			name:     "survivor stays",
			running:  members{3, 4, 5, 6},
			failed:   members{1, 2},
			previous: spread,
			want:     layout{{3, 4, 5}, {4, 5, 6}, {3, 4, 6}, {4, 5, 6}},
		},
	} {
		if got := layOut(c.running, c.failed, c.previous); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: layout = %v, want %v", c.name, got, c.want)
		}
	}
}

func TestStepsRemoveAbsentVoterFirstAndRunningVoterLast(t *testing.T) {
	target := members{1, 2, 4}
	for _, c := range []struct {
		voters, running members
		want            step
	}{
		{voters: members{1, 2, 3}, running: members{1, 2}, want: step{remove: 3}},
		{voters: members{1, 2}, running: members{1, 2}, want: step{add: 4}},
		{voters: members{1, 2, 3}, running: members{1, 2, 3}, want: step{add: 4}},
		{voters: members{1, 2, 3, 4}, running: members{1, 2, 3, 4}, want: step{remove: 3}},
		{voters: members{1, 2, 4}, running: members{1, 2}, want: step{}},
	} {
		view := ordered.View{Voters: c.voters, Members: c.running}
		if got := nextStep(view, target); got != c.want {
			t.Errorf("voters %v, running %v: step = %+v, want %+v", c.voters, c.running, got, c.want)
		}
	}
}

func TestPlanAcceptsOnlyFirstOffer(t *testing.T) {
	var p plan
	p.applyUpdate(update{0: {Generation: "first"}})
	p.applyUpdate(update{0: {Generation: "second"}})
	if got := p.Shards[0].Generation; got != "first" {
		t.Errorf("generation = %q, want first", got)
	}
}

func TestViewWithdrawsOnlyGenerationsThatNeverServed(t *testing.T) {
	old := assignment{Phase: serving, Generation: "old"}
	for _, tt := range []struct {
		before assignment
		want   string
	}{
		{before: assignment{Phase: founding, Generation: "new"}, want: ""},
		{before: assignment{Phase: recovering, Generation: "new", Abandoned: &old}, want: "old"},
		{before: old, want: "old"},
	} {
		var p plan
		p.Shards[0] = tt.before.movedTo(members{1})
		p.applyView(ordered.View{})

		// An update that was on its way must not bring the generation back.
		p.applyUpdate(update{0: tt.before.settled()})
		if got := p.Shards[0].Generation; got != tt.want {
			t.Errorf("phase %d: generation = %q, want %q", tt.before.Phase, got, tt.want)
		}
	}
}

func TestViewWithdrawsGenerationOnlyIfHolderHasRestarted(t *testing.T) {
	p := plan{View: ordered.View{Number: 1, Members: members{1, 2}, Since: []uint64{1, 1}}}
	p.Shards[0] = assignment{Phase: founding, Generation: "new", Holders: members{1}}

	p.applyView(ordered.View{Number: 2, Members: members{1, 2}, Since: []uint64{1, 2}})
	if p.Shards[0].Generation == "" {
		t.Error("the restart of another member has withdrawn the generation")
	}

	p.applyView(ordered.View{Number: 3, Members: members{1, 2}, Since: []uint64{3, 2}})
	if p.Shards[0].Generation != "" {
		t.Error("the restart of its holder has not withdrawn the generation")
	}
}

func TestMovesReleaseNoHolder(t *testing.T) {
	var a assignment
	a = a.movedTo(members{1, 2, 3})
	a = a.movedTo(members{4, 5, 6})
	if want := (members{1, 2, 3, 4, 5, 6}); !slices.Equal(a.Holders, want) {
		t.Errorf("holders = %v, want %v", a.Holders, want)
	}
}
