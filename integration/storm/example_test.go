package storm

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/simulate"
	"github.com/raftdv/dv/internal/dev/sweep"
)

// runShipped simulates a scenario that is shipped, with one seed unless the sweep is full, and requires its
// expectations to hold.
func runShipped(t *testing.T, name string, where map[string]string) (sum *Summary, dir string) {
	t.Helper()
	return runShippedSeeds(t, name, where, 1)
}

// runShippedSeeds is like runShipped, but runs the given number of seeds in a short test.
func runShippedSeeds(t *testing.T, name string, where map[string]string, seeds uint64) (sum *Summary, dir string) {
	t.Helper()
	text, err := os.ReadFile("scenarios/" + name + ".yaml")
	if err != nil {
		t.Fatal(err)
	}

	s := mustParse(t, string(text))
	dir = t.TempDir()
	if err := s.Create(dir, Shard{}); err != nil {
		t.Fatal(err)
	}

	sum = summarize(t, s, dir, Selection{Where: where, Seeds: sweep.Size(seeds, s.Seeds)}, s.Simulate)
	if !sum.Holds() || !sum.Sound() {
		sum.Write(t.Output())
		t.FailNow()
	}
	return sum, dir
}

func TestReportDrawsTheStormInTheWordsOfTheLog(t *testing.T) {
	sum, dir := runShipped(t, "election-storm", nil)
	if err := sum.Report(); err != nil {
		t.Fatal(err)
	}

	svg, err := os.ReadFile(filepath.Join(dir, TrialFile))
	if err != nil {
		t.Fatal(err)
	}
	wellFormed(t, TrialFile, svg)

	stock, dv, _ := strings.Cut(string(svg), "dv: 1 round, term +1,")
	for _, tt := range []struct {
		name, chart, text string
		want              int
	}{
		{name: "stock", chart: stock, text: "stock: 2 rounds, term +2,", want: 1},
		{name: "stock", chart: stock, text: ">became candidate", want: 7},
		{name: "stock", chart: stock, text: ">rejected MsgVote", want: 6},
		{name: "stock", chart: stock, text: ">became leader", want: 1},
		{name: "dv", chart: dv, text: ">became candidate", want: 1},
		{name: "dv", chart: dv, text: ">cast MsgVote for m", want: 5},
		{name: "dv", chart: dv, text: ">became leader", want: 1},
	} {
		if got := strings.Count(tt.chart, tt.text); got != tt.want {
			t.Errorf("the chart of %s has %q %d times, want %d", tt.name, tt.text, got, tt.want)
		}
	}
}

func TestLinkModelsDifferInLatencyWithOrderedDelivery(t *testing.T) {
	sample := map[string]string{"transport": "dv", "members": "3"}
	sum, _ := runShippedSeeds(t, "fabrics", sweep.Size(sample, nil), 3)

	byLink := map[string]float64{}
	seen := map[float64]*Cell{}
	for i, side := range sum.measured() {
		c := &sum.Spec.Cells[i]
		if c.Value("transport") != "dv" {
			continue
		}

		// The median write of a trial may wait only for the leader's disk, which all links share. The mean covers
		// the other trials too.
		latency := sum.values(side, i, "latency").Stat("mean")
		if other := seen[latency]; other != nil {
			t.Errorf("%v and %v have the same latency of %v ms", c, other, latency)
		}
		seen[latency] = c

		if c.Matches(map[string]string{"members": "3", "kind": "none"}) {
			byLink[c.Value("link")] = latency
		}
	}

	// A write waits for at least one slot in a cycle of 1 ms.
	if byLink["tte"] < byLink["ib-rc"]+0.5 {
		t.Errorf("the latencies in ms are %v, want half a cycle more on tte than on ib-rc", byLink)
	}
}

// scriptedRun returns a run whose trials have the given rounds, by cell and then by seed. A trial with 0 rounds
// has violated an invariant.
func scriptedRun(t *testing.T, matrix string, rounds [][3]float64) *Summary {
	s := mustParse(t, "{name: s, duration: 100ms, seeds: {count: 3}, matrix: "+matrix+"}")
	return summarize(t, s, t.TempDir(), Selection{}, func(trial uint64) (Result, error) {
		n := rounds[trial/3][trial%3]
		if n == 0 {
			return failed(trial, "planted"), nil
		}
		return newResult(trial, "", map[string]float64{"rounds": n, "downtime": 0}), nil
	})
}

func TestExampleIsTheMedianSeedOfTheCellWithTheMostRounds(t *testing.T) {
	const twoSizes = "{transport: [stock, dv], members: [3, 5]}"

	for name, tt := range map[string]struct {
		matrix string
		rounds [][3]float64
		want   []uint64
	}{
		"stock has the storm": {
			matrix: twoSizes,
			rounds: [][3]float64{{9, 4, 5}, {1, 1, 1}, {1, 1, 1}, {1, 1, 1}},
			want:   []uint64{2, 8},
		},
		"dv has the storm": {
			matrix: twoSizes,
			rounds: [][3]float64{{2, 2, 2}, {1, 1, 1}, {1, 1, 1}, {5, 4, 9}},
			want:   []uint64{3, 9},
		},
		"seeds lack a transport": {
			matrix: "{transport: [stock, dv]}",
			rounds: [][3]float64{{9, 1, 9}, {0, 1, 0}},
			want:   []uint64{1, 4},
		},
		"the cluster is too large": {matrix: "{members: 11}", rounds: [][3]float64{{1, 1, 1}}},
	} {
		var got []uint64
		for _, r := range scriptedRun(t, tt.matrix, tt.rounds).chooseExample() {
			got = append(got, r.Trial)
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: chose the trials %v, want %v", name, got, tt.want)
		}
	}
}

func TestTrialThatCannotBeReproducedIsNotDrawn(t *testing.T) {
	sum := scriptedRun(t, "{transport: stock}", [][3]float64{{9, 9, 9}})
	_, err := sum.drawExample(sum.chooseExample())
	if err == nil || !strings.Contains(err.Error(), "another result") {
		t.Errorf("drawExample() = %v, want an error about another result", err)
	}
}

func TestExcerptOfALongLogHasTheLargestElection(t *testing.T) {
	var log []simulate.LabEvent
	for term := range uint64(3 * maxLaneRows) {
		at := time.Duration(term+1) * time.Second
		log = append(log, simulate.LabEvent{At: at, What: simulate.BecameCandidate, Term: term})
		if term == maxLaneRows {
			log = append(log, simulate.LabEvent{At: at, Member: 1, What: simulate.BecameCandidate, Term: term})
		}
		log = append(log, simulate.LabEvent{At: at, What: simulate.BecameLeader, Term: term})
	}

	rows := laneRows(2, log)
	if len(rows) != maxLaneRows+2 {
		t.Fatalf("got %d rows, want %d and two notes", len(rows), maxLaneRows)
	}
	if got, want := rows[1].Cells[1].Texts, []string{"became candidate at term 30"}; !slices.Equal(got, want) {
		t.Errorf("the second member begins with %q, want %q", got, want)
	}
	for i, want := range map[int]string{0: "61 rows omitted", len(rows) - 1: "90 rows omitted"} {
		if !strings.Contains(rows[i].Text, want) {
			t.Errorf("row %d says %q, want %q", i, rows[i].Text, want)
		}
	}
}

func TestRepeatedFaultTakesOneRow(t *testing.T) {
	var log []simulate.LabEvent
	for i := range 5 {
		at := time.Duration(i) * time.Second
		in := &timeline.Injection{Step: timeline.Step{Fault: timeline.Campaign}, Members: []int{0}}
		log = append(log,
			simulate.LabEvent{At: at, Fault: &timeline.Action{Injection: in}},
			simulate.LabEvent{At: at, Fault: &timeline.Action{Injection: in, End: true}},
		)
	}

	rows := laneRows(1, log)
	if len(rows) != 2 || !strings.HasSuffix(rows[1].Text, "(m1), repeated until 4000 ms") {
		t.Errorf("got the rows %+v, want one for the warm-up and one for the fault", rows)
	}
}

func TestLanesEscapeAllText(t *testing.T) {
	const hostile = `"><script>&`
	rows := []measure.LaneRow{{Time: hostile, Text: hostile}, {Cells: []measure.LaneCell{{Texts: []string{hostile}}}}}
	lanes := measure.Lanes{
		Title:  hostile,
		Note:   hostile,
		States: []measure.Legend{{Name: hostile}},
		Names:  []string{hostile},
		Charts: []measure.LaneChart{{Title: hostile, Rows: rows}},
	}

	svg := lanes.SVG()
	wellFormed(t, "lanes", svg)
	if strings.Contains(string(svg), "<script") {
		t.Errorf("the diagram has markup from its text:\n%s", svg)
	}
}
