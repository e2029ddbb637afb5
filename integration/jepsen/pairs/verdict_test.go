package pairs

import (
	"testing"

	"github.com/raftdv/dv/integration/jepsen"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/nemesis"
)

var someCell = Cell{Condition: "defrag", Event: "pause", Members: 3}

// figures returns the result of a sound run with the given lost sessions and failed requests.
func figures(lost, failed int) *Result {
	return &Result{Availability: jepsen.Availability{Sessions: 30, Lost: lost, Requests: 200, Failed: failed}}
}

func overloaded(failed int) *Result {
	return &Result{Results: nemesis.Results{Load: load.Requests{Sent: 10_000, Failed: failed}}}
}

func undecidedBy(checker string) *Result {
	c := workload.Result{Checker: checker}
	c.MarkUnknown("a member did not respond")
	return &Result{Checkers: []workload.Result{c}}
}

func violated() *Result {
	c := workload.Result{Checker: "set"}
	c.AddAnomaly("lost", nil, "an element is missing")
	return &Result{Checkers: []workload.Result{c}}
}

func TestRoundIsWorseOnlyBeyondAMargin(t *testing.T) {
	for _, c := range []struct{ stock, within, beyond *Result }{
		{stock: figures(0, 0), within: figures(0, 0), beyond: figures(1, 0)},
		{stock: figures(20, 100), within: figures(20, 0), beyond: figures(21, 0)},
		{stock: figures(1000, 0), within: figures(1100, 0), beyond: figures(1101, 0)},
		{stock: figures(30, 0), within: figures(0, 18), beyond: figures(0, 19)},
		{stock: figures(0, 100), within: figures(0, 125), beyond: figures(0, 126)},
		{stock: overloaded(400), within: overloaded(600), beyond: overloaded(601)},
	} {
		for dv, want := range map[*Result]Verdict{c.within: OK, c.beyond: Worse} {
			round := Round{DV: dv, Stock: c.stock}
			if round.verdict(someCell) != want {
				t.Errorf("got %s, want %s", round.summary(someCell), want)
			}
		}
	}
}

func TestCellIsDecidedByOneViolationOnePassOrThreeWorseRounds(t *testing.T) {
	clean := figures(0, 0)
	noEffect := undecidedBy("nemesis")
	rounds := map[rune]Round{
		'o': {DV: clean, Stock: clean},
		'w': {DV: figures(1, 0), Stock: clean},
		'v': {DV: violated(), Stock: violated()},
		'V': {DV: clean, Stock: violated()},
		'n': {DV: noEffect, Stock: clean},
		'N': {DV: clean, Stock: noEffect},
		'c': {DV: undecidedBy("set"), Stock: clean},
		'r': {DV: undecidedBy("replicas"), Stock: clean},
	}

	for want, series := range map[Verdict][]string{
		Undecided:    {"", "w", "ww", "n", "N", "c", "wwN"},
		OK:           {"o", "wwo", "no", "V"},
		Worse:        {"www", "wNww"},
		Unsafe:       {"v", "wwv"},
		Inconclusive: {"nn", "NN", "cc", "r"},
	} {
		for _, letters := range series {
			var played []Round
			for _, letter := range letters {
				played = append(played, rounds[letter])
			}
			if got := Judge(someCell, played); got != want {
				t.Errorf("Judge(%q) = %s, want %s", letters, got, want)
			}
		}
	}
}

func TestExceptionCoversOnlyASecondChangeThatTimesOutAtAStalledLeader(t *testing.T) {
	done := nemesis.Change{}
	held := nemesis.Change{Error: "deadline exceeded", TimedOut: true}
	refused := nemesis.Change{Error: "unhealthy cluster"}

	for _, c := range []struct {
		condition     string
		first, second nemesis.Change
		lost          int
		want          Verdict
	}{
		{condition: stalledApply, first: done, second: held, want: Exception},
		{condition: stalledApply, first: done, second: done, want: OK},
		{condition: stalledApply, first: done, second: held, lost: 1, want: Worse},
		{condition: stalledApply, first: held, second: held, want: Worse},
		{condition: stalledApply, first: done, second: refused, want: Worse},
		{condition: "defrag", first: done, second: held, want: Worse},
	} {
		round := Round{DV: figures(c.lost, 0), Stock: figures(0, 0)}
		round.DV.Changes = []nemesis.Change{c.first, c.second}
		if got := round.verdict(Cell{Condition: c.condition, Event: memberChanges, Members: 5}); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
