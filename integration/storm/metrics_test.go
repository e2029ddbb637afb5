package storm

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"regexp"
	"strings"
	"testing"
)

// measuredAs returns the result of a trial in which all metrics are 1 and the cluster recovers, except as stated.
func measuredAs(trial uint64, failure string, except map[string]float64) Result {
	values := map[string]float64{}
	for _, name := range Metrics() {
		values[name] = 1
	}
	values["unrecovered"] = 0
	maps.Copy(values, except)
	return newResult(trial, failure, values)
}

func TestTrialThatNeverReachesAnEventIsBeyondEveryLimit(t *testing.T) {
	const (
		outages   = "unavailable downtime "
		elections = "rounds delivered_campaigns campaigns "
	)
	none := math.NaN()

	for name, tt := range map[string]struct {
		failure string
		values  map[string]float64
		never   string
	}{
		"recovers":                {},
		"keeps its leader":        {values: map[string]float64{"time_to_leader": none}},
		"ends in an outage":       {values: map[string]float64{"unrecovered": 1}, never: outages},
		"loses its second leader": {failure: noLeader, never: outages + elections},
		"elects nobody": {
			failure: noLeader,
			values:  map[string]float64{"time_to_leader": none},
			never:   outages + elections + "time_to_leader ",
		},
		"keeps a leader without a majority": {
			values: map[string]float64{"time_to_leader": none, "unrecovered": 1},
			never:  outages + elections + "time_to_leader ",
		},
		"writes nothing": {
			values: map[string]float64{
				"ops": 0, "latency": 7000, "tail_latency": 7000, "messages_per_op": none, "bytes_per_op": none,
			},
			never: "latency tail_latency messages_per_op bytes_per_op ",
		},
	} {
		// The last of the three trials is the one described.
		s := mustParse(t, "{name: x, seeds: {count: 3}}")
		sum := summarize(t, s, t.TempDir(), Selection{}, func(trial uint64) (Result, error) {
			if trial < 2 {
				return measuredAs(trial, "", nil), nil
			}
			return measuredAs(trial, tt.failure, tt.values), nil
		})

		for _, metric := range Metrics() {
			never := strings.Contains(" "+tt.never, " "+metric+" ")
			want := map[string]bool{"min <= 1": true, "p50 <= 1": true, "max > 1e9": never}
			for _, stat := range []string{"mean", "p90", "p99", "p999", "max", "sum"} {
				want[stat+" < 1e9"] = !never
			}
			if never {
				want["count = 2"] = true
			}

			for condition, holds := range want {
				e, err := s.parseExpectation(metric + "." + condition)
				if err != nil {
					t.Fatal(err)
				}
				v := sum.judge(Simulated, &e)
				if v.Holds() != holds || (never && !holds && v.Example != 2) {
					t.Errorf("a trial %s, but got %v", name, &v)
				}
			}
		}
	}
}

// stuckRun has three trials for each transport, which never recover if the transport is among stuck.
func stuckRun(t *testing.T, stuck, failure string) (sum *Summary, dir string) {
	s := mustParse(t, `
name: x
matrix: {transport: [stock, dv]}
seeds: {count: 3}
expect: [unavailable.p50 <= baseline, terms.max <= baseline]
`)
	dir = t.TempDir()
	if err := s.Create(dir, Shard{}); err != nil {
		t.Fatal(err)
	}

	return summarize(t, s, dir, Selection{}, func(trial uint64) (Result, error) {
		if c, _ := s.trial(trial); strings.Contains(stuck, c.Value("transport")) {
			return measuredAs(trial, failure, map[string]float64{"unrecovered": 1}), nil
		}
		return measuredAs(trial, "", map[string]float64{"unavailable": 500}), nil
	}), dir
}

func TestOutageThatNeverEndsIsNoBetterThanItsBaseline(t *testing.T) {
	for stuck, want := range map[string]bool{"": true, "stock": true, "dv": false, "stock dv": false} {
		if sum, _ := stuckRun(t, stuck, ""); sum.Verdicts[0].Holds() != want {
			t.Errorf("with %q stuck, got %v", stuck, &sum.Verdicts[0])
		}
	}
}

func TestAbortedTrialViolatesEveryExpectationOfItsCell(t *testing.T) {
	for _, stuck := range []string{"stock", "dv"} {
		sum, _ := stuckRun(t, stuck, "a write was lost")
		for _, v := range sum.Verdicts {
			if v.Holds() || !strings.Contains(v.Detail(), "has failed") {
				t.Errorf("with the trials of %s aborted, got %v", stuck, &v)
			}
		}
	}
}

func TestOutageThatNeverEndsIsInfiniteInEveryOutput(t *testing.T) {
	sum, dir := stuckRun(t, "dv", "")

	_, recovered := stuckRun(t, "", "")
	c, err := Compare(recovered, dir, Simulated, "transport = dv")
	if err != nil {
		t.Fatal(err)
	}
	if e := c.Effects[0]; e.More != 3 || e.NeverB != 3 || !math.IsInf(e.Difference.Median, 1) {
		t.Errorf("the comparison has %+v, want an infinite increase", e)
	}

	for want, f := range map[string]Figure{
		`cy="0.0"><title>dv, simulated at dv: ∞<`: {Metrics: []string{"unavailable"}},
		">dv, simulated, 3 ∞<":                    {Metrics: []string{"unavailable"}, Distribution: true},
	} {
		svg, err := sum.Draw(f)
		if err != nil || !strings.Contains(string(svg), want) || regexp.MustCompile("NaN|Inf").Match(svg) {
			t.Errorf("Draw(%+v) returned %v and a plot without %q or with invalid numbers:\n%s", f, err, want, svg)
		}
	}

	text, err := json.Marshal(sum.jsonCell(Simulated, 1).Metrics["unavailable"])
	want := `"never":3,"p50":null,"mean":null,"p99":null,"max":null,"max_observed":1}`
	if !strings.HasSuffix(string(text), want) {
		t.Errorf("got the JSON %s and the error %v, want it to end with %s", text, err, want)
	}
	if row := fmt.Sprint(sum.table([]string{"unavailable.p50", "downtime.p99"})[2]); !strings.Contains(row, "75%) ∞") {
		t.Errorf("the table has the row %s, want infinite outages", row)
	}
}
