package storm

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/internal/dev/golden"
)

type tryFunc func(uint64) (Result, error)

func (f tryFunc) Try(i uint64) (Result, error) { return f(i) }
func (f tryFunc) Close() error                 { return nil }

// summarize runs the selected trials in dir, and returns the summary of all results there.
func summarize(t *testing.T, s *Spec, dir string, selection Selection, try tryFunc) *Summary {
	t.Helper()
	cfg := RunConfig{Dir: dir, Selection: selection, New: func() (Runner, error) { return try, nil }}
	if err := s.Run(t.Context(), cfg); err != nil {
		t.Fatal(err)
	}

	sum, _, err := s.Summarize(dir)
	if err != nil {
		t.Fatal(err)
	}
	return sum
}

// sweptRun returns a run in which every cell has its own median, and one cell has also run on real processes.
// The median of all cells of dv together would be 55 ms.
func sweptRun(t *testing.T) *Summary {
	s := mustParse(t, `
name: swept
matrix: {transport: [stock, dv], members: [3, 5], rtt: [40ms, 2ms, 10ms]}
seeds: {count: 3}
expect:
  - unavailable.p50 <= 100ms where transport = dv
  - unavailable.max <= 0.1 * baseline + 1ms
  - rounds.max <= 3
  - time_to_leader.p99 <= 1s
`)
	scaledBy := func(scale float64) tryFunc {
		return func(trial uint64) (Result, error) {
			c, seed := s.trial(trial)
			outage := scale * (c.float("members")*measure.Millis(c.time("rtt")) + 13 + float64(seed))
			if c.Value("transport") == "stock" {
				outage *= 10
			}
			return newResult(trial, "", map[string]float64{"unavailable": outage, "rounds": float64(seed)}), nil
		}
	}

	dir := t.TempDir()
	summarize(t, s, dir, Selection{}, scaledBy(1))
	oneCell := map[string]string{"transport": "dv", "members": "3", "rtt": "2ms"}
	return summarize(t, s, dir, Selection{Side: Real, Where: oneCell, Seeds: 2}, scaledBy(2))
}

func TestTableAndVerdictsKeepCellsAndSidesApart(t *testing.T) {
	sum := sweptRun(t)
	if sum.Holds() {
		t.Error("Holds() = true, although two cells violate an expectation")
	}

	var out strings.Builder
	if err := sum.Write(&out); err != nil {
		t.Fatal(err)
	}
	golden.Compare(t, "testdata/summary.txt", strings.NewReplacer(sum.tool, "raftdv-lab", sum.dir, "RUN").Replace(out.String()))
}

func TestPlotHasOnePointForEachCellAndSide(t *testing.T) {
	svg, err := sweptRun(t).Draw(Figure{Metrics: []string{"unavailable"}})
	if err != nil {
		t.Fatal(err)
	}
	wellFormed(t, "the plot", svg)

	var got []string
	for _, match := range regexp.MustCompile(`>(members=\d|dv, \w+ at [^<]*)<`).FindAllSubmatch(svg, -1) {
		got = append(got, string(match[1]))
	}
	want := []string{
		"members=3", "dv, simulated at 2ms: 21", "dv, simulated at 10ms: 45", "dv, simulated at 40ms: 135",
		"dv, real at 2ms: 41",
		"members=5", "dv, simulated at 2ms: 25", "dv, simulated at 10ms: 65", "dv, simulated at 40ms: 215",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the plot shows %q, want %q", got, want)
	}
}

func TestDrawRefusesInvalidAndMisleadingFigures(t *testing.T) {
	sum := sweptRun(t)
	outage := []string{"unavailable"}

	for want, f := range map[string]Figure{
		`metric "speed"`:            {Metrics: []string{"speed"}},
		`statistic "p42"`:           {Metrics: []string{"terms.p42"}},
		`dimension "colour"`:        {Metrics: outage, By: "colour"},
		"two dimensions":            {Metrics: outage, By: "rtt", Over: "rtt"},
		"nothing to plot":           {Metrics: []string{"time_to_leader"}},
		"values of rtt and members": {Metrics: outage, Distribution: true},
	} {
		if _, err := sum.Draw(f); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Draw(%+v) returned %v, want an error with %q", f, err, want)
		}
	}

	where := map[string]string{"members": "3", "rtt": "2ms"}
	svg, err := sum.Draw(Figure{Metrics: outage, Distribution: true, Where: where})
	if err != nil || !bytes.Contains(svg, []byte(">dv, real<")) {
		t.Errorf("the distribution lacks the real trials: %v\n%s", err, svg)
	}
}

func TestViolatedInvariantFailsRunWithoutExpectations(t *testing.T) {
	s := mustParse(t, "name: x\nseeds: {count: 1}")
	for failure, want := range map[string]bool{"": true, noLeader: true, "X1: a put was applied twice": false} {
		try := func(trial uint64) (Result, error) { return failed(trial, failure), nil }
		if got := summarize(t, s, t.TempDir(), Selection{}, try).Sound(); got != want {
			t.Errorf("Sound() = %v after the failure %q, want %v", got, failure, want)
		}
	}
}

func TestOutageThatOutlastsItsTrialSatisfiesNoUpperLimit(t *testing.T) {
	s := mustParse(t, `
name: x
matrix: {transport: stock, fault: crash-leader}
duration: 500ms
seeds: {count: 2}
expect: [unavailable.max < 600ms, unavailable.min > 400ms]
`)
	verdicts := summarize(t, s, t.TempDir(), Selection{}, s.Simulate).Verdicts
	if verdicts[0].Holds() || !verdicts[1].Holds() {
		t.Errorf("want only the lower limit to hold:\n%v\n%v", &verdicts[0], &verdicts[1])
	}
}

func TestSeriesWithoutColorsOfTheirOwnAreRefused(t *testing.T) {
	s := mustParse(t, "{name: x, matrix: {members: [1, 2, 3, 4, 5, 6, 7, 8]}}")
	f := Figure{Metrics: []string{"terms"}, By: "members"}
	if err := f.validate(s); err == nil || !strings.Contains(err.Error(), "plot over it") {
		t.Errorf("validate() = %v, want advice to plot over the dimension", err)
	}
}

func TestLabelKeepsItsSpacesExceptInResults(t *testing.T) {
	s := mustParse(t, `
name: x
matrix: {kind: none, who: [a very long label, b]}
timeline: [{fault: $kind, target: $who}]
seeds: {count: 1}
expect: [ops.min = 1 where who = a very long label, ops.min = 1 where who = averylonglabel]
`)
	sum := summarize(t, s, newRun(t, s), Selection{}, func(trial uint64) (Result, error) {
		return newResult(trial, "", map[string]float64{"ops": 1}), nil
	})

	wantText(t, reportText(t, sum, "writes.svg"), "a very long label b")
	wantText(t, reportText(t, sum, ReportFile), "The worst is who=a very long label,", "a very long label, simulated")
	wantText(t, string(results(t, sum.dir)), ",averylonglabel,") // Earlier releases have stored it so.
}

func TestAxisWithoutFiniteValuesHasNoNumbers(t *testing.T) {
	s := mustParse(t, "{name: x, seeds: {count: 2}}")
	sum := summarize(t, s, t.TempDir(), Selection{}, func(trial uint64) (Result, error) { return failed(trial, noLeader), nil })

	for _, f := range []Figure{
		{Metrics: []string{"unavailable", "ops"}},
		{Metrics: []string{"unavailable"}, Logarithmic: true},
		{Metrics: []string{"unavailable"}, Distribution: true},
	} {
		svg, err := sum.Draw(f)
		if err != nil {
			t.Fatal(err)
		}
		// The vertical axis of a distribution has other ticks.
		if tick := regexp.MustCompile(`>0\.[28]0*<|NaN`).Find(svg); tick != nil || !bytes.Contains(svg, []byte("∞<")) {
			t.Errorf("%+v has the tick %q, or lacks ∞", f, tick)
		}
	}
}
