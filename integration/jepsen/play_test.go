package jepsen

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/timeline"
)

func twoPauses(t *testing.T, cell string) *Test {
	test := planned(t, 3, 1)
	pause := timeline.Step{Fault: timeline.Pause, Target: timeline.Leader}
	test.Scenario = &Scenario{Name: "pauses", Cell: []string{cell}, Timeline: timeline.Timeline{pause, pause}}
	return test
}

// overlappingPauses returns a history in which the second pause ends before the first.
func overlappingPauses() []*history.Op {
	var ops []*history.Op
	add := func(key int, names ...string) {
		for _, name := range names {
			ops = append(ops, &history.Op{
				Process: history.Nemesis,
				F:       name,
				Type:    history.OK,
				Value:   history.Value{Key: key, Fault: "pause leader"},
				Begin:   time.Duration(len(ops)),
				End:     time.Duration(len(ops)),
			})
		}
	}

	add(1, opStart, opEffect)
	add(2, opStart, opEffect, opHeal)
	add(1, opHeal)
	add(0, opFinish, opRead)
	return ops
}

func TestOverlappingFaultsKeepTheirOwnTimes(t *testing.T) {
	var r Results
	if c := r.checkTimeline(twoPauses(t, ""), overlappingPauses()); c.Verdict != workload.Valid {
		t.Fatalf("got %+v, want a valid verdict", c)
	}

	got := []time.Duration{r.Faults[0].Begin, r.Faults[0].Healed, r.Faults[1].Begin, r.Faults[1].Healed}
	if want := []time.Duration{0, 5, 2, 4}; !slices.Equal(got, want) {
		t.Errorf("the faults began and ended at %v, want %v", got, want)
	}
}

func TestIncompleteTimelineIsNeverValid(t *testing.T) {
	check := func(ops []*history.Op, want workload.Verdict) string {
		t.Helper()
		c := new(Results).checkTimeline(twoPauses(t, ""), ops)
		if c.Verdict != want {
			t.Errorf("%v: got %+v, want %v", ops, c, want)
		}
		return c.Note
	}

	for i := range overlappingPauses() {
		ops := overlappingPauses()
		ops[i].Type = history.Info
		check(ops, workload.Unknown)
		check(ops[:i], workload.Unknown)
	}

	wantText(t, check(slices.Delete(overlappingPauses(), 2, 5), workload.Unknown), "missed: pause leader (1 of 2)")
	check(append(overlappingPauses(), &history.Op{Process: history.Nemesis, F: opCrash}), workload.Invalid)
}

func TestCellsHaveTheirOwnDirectoriesAndRows(t *testing.T) {
	one := twoPauses(t, "link=m1->m2")
	other := twoPauses(t, "link=m1<>m2")
	if one.Name() == other.Name() {
		t.Errorf("both cells are stored in %s", one.Name())
	}

	var table strings.Builder
	entries := []Entry{{Test: one, Results: new(Results)}, {Test: other, Results: &Results{Missed: 2}}}
	WriteTable(&table, Compare(entries))
	wantText(t, table.String(), "link=m1->m2 | 0 | 0 / 0 / 0 | 0 |", "link=m1<>m2 | 0 | 0 / 0 / 0 | 2 |")
}

func TestEditedScenarioIsNotResumed(t *testing.T) {
	edited := twoPauses(t, "")
	edited.Scenario.Timeline[0].At = time.Second
	if edited.sameAs(twoPauses(t, "")) {
		t.Error("tests with different timelines count as the same")
	}
}

func TestUnsupportedFaultIsRefusedByName(t *testing.T) {
	test := twoPauses(t, "")
	test.Scenario.Timeline[0].Fault = timeline.Campaign
	wantError(t, test.Validate(), "fault campaign")
}

func TestPageShowsTheRecordsOfAScenario(t *testing.T) {
	test := twoPauses(t, "transport=dv")
	test.Scenario.Timeline[0] = timeline.Step{Fault: timeline.SlowDisk, Target: timeline.Leader, Delay: time.Millisecond}

	slow := value{Fault: "slow-disk leader", Parameters: "by 1ms", Victims: []string{"m2"}}
	ops := []history.Op{opAt(1, opStart, slow), ended(history.Info, opAt(2, opEffect, value{})), opAt(3, opHeal, value{})}
	ops[1].Error = "no sync"
	for i := range ops {
		ops[i].Process = history.Nemesis
	}

	e := mustCheck(t, storeHistory(t, Store(t.TempDir()), test, time.Now(), ops))
	wantText(t, readPage(t, e.Dir, ReportFile), "slow-disk leader by 1ms</a> at <b>m2</b><td>1.00<td>3.50", "no effect: no sync",
		"<td>pause leader<td>–<td>–", "not injected: it found no target in time")
}
