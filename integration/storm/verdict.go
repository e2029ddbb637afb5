package storm

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/rig/measure"
)

// A Verdict is the result of checking one expectation against each cell of one side.
type Verdict struct {
	Expectation
	Side Side
	// Cells is the number of cells that were checked, and Violated the number of those that violate the
	// expectation. Unchecked counts the cells that the expectation selects, but that lack the data.
	Cells     int
	Violated  int
	Unchecked int
	// Incomplete is set if some trials that the expectation needs have not run.
	Incomplete bool
	// Unmeasured is set if no selected cell has run on this side, or if the side lacks the metric.
	Unmeasured bool

	// Worst names the cell that violates the expectation most, or comes closest to that. Got is its
	// statistic over Trials trials, and Want the value that Got was compared with.
	Worst  string
	Got    float64
	Want   float64
	Trials int
	// Never counts those trials that never reached the metric's event, and Skipped the further trials of the cell
	// to which the metric does not apply.
	Never   int
	Skipped int
	// Aborted is set if a trial of the cell or of its baseline has failed without measurements, which is a violation.
	Aborted bool

	// Example is the number of the trial that contributes most to a violation, and Replay the command that repeats
	// it. Replay is empty if there is no violation.
	Example uint64
	Replay  string
}

func (sum *Summary) judge(side Side, e *Expectation) Verdict {
	v := Verdict{Expectation: *e, Side: side, Unmeasured: true}
	if side == Real && metrics[metricIndex(e.Metric)].simulatedOnly {
		return v
	}

	least := 0.0 // the margin of the worst cell
	selected := sum.Spec.cellsOf(e)
	for _, i := range selected {
		c := &sum.Spec.Cells[i]
		results := sum.results[side][i]
		baseline := results
		if e.Factor != 0 {
			baseline = sum.results[side][c.baseline]
		}
		fewest := min(len(results), len(baseline))
		v.Incomplete = v.Incomplete || uint64(fewest) < sum.Spec.Seeds
		if fewest == 0 {
			continue
		}
		v.Unmeasured = false

		values := sum.values(side, i, e.Metric)
		got := values.Stat(e.Stat)
		want := e.Value
		if e.Factor != 0 {
			want += e.Factor * sum.values(side, c.baseline, e.Metric).Stat(e.Stat)
		}

		margin := e.margin(got, want)
		example, aborted := firstAborted(slices.Concat(results, baseline))
		aborted = aborted && e.Metric != "failed"
		switch {
		case aborted:
			margin = math.Inf(-1)
		case math.IsNaN(margin):
			continue
		default:
			example = e.worstTrial(side, results, want)
		}

		v.Cells++
		if aborted || !e.holds(got, want) {
			v.Violated++
		}
		if v.Cells == 1 || margin < least {
			least = margin
			v.Worst = c.describe(sum.swept)
			v.Got = got
			v.Want = want
			v.Trials = len(values)
			v.Never = len(values) - len(values.Finite())
			v.Skipped = len(results) - len(values)
			v.Aborted = aborted
			v.Example = example
		}
	}

	v.Unchecked = len(selected) - v.Cells
	if v.Violated > 0 {
		v.Replay = sum.command(side, v.Example)
	}
	return v
}

func firstAborted(results []Result) (trial uint64, found bool) {
	for _, r := range results {
		if r.aborted() {
			return r.Trial, true
		}
	}
	return 0, false
}

// worstTrial returns the number of the trial whose own value fares worst in the comparison.
func (e *Expectation) worstTrial(side Side, results []Result, want float64) uint64 {
	worst := results[0].Trial
	least := math.Inf(1)
	for _, r := range results {
		if margin := e.margin(r.value(side, e.Metric), want); margin < least {
			worst = r.Trial
			least = margin
		}
	}
	return worst
}

// Holds reports whether some cell was checked, and none violates the expectation.
func (v *Verdict) Holds() bool { return v.Cells > 0 && v.Violated == 0 }

// Word returns "holds", "VIOLATED" or "not measured".
func (v *Verdict) Word() string {
	switch {
	case v.Unmeasured:
		return "not measured"
	case v.Holds():
		return "holds"
	}
	return "VIOLATED"
}

// Detail explains the verdict.
func (v *Verdict) Detail() string {
	m := &metrics[metricIndex(v.Metric)]
	switch {
	case v.Side == Real && m.simulatedOnly:
		return "Only the simulator measures " + v.Metric + "."
	case v.Unmeasured:
		return "The cells that it needs have not run."
	case v.Cells == 0:
		return "No trial has a value of " + v.Metric + "."
	}

	text := fmt.Sprintf("It holds in %d of %s", v.Cells-v.Violated, count(v.Cells, "cell"))
	if v.Unchecked > 0 {
		text += fmt.Sprintf(" (%d more without data)", v.Unchecked)
	}

	if v.Incomplete {
		text += ", but not all trials have run"
	}
	if v.Aborted {
		return text + fmt.Sprintf(". It cannot be checked in %s, because trial %d has failed.", v.Worst, v.Example)
	}

	format := func(x float64) string {
		if m.isTime() && v.Stat != "count" && !math.IsInf(x, 0) {
			return measure.Format(x) + " " + m.unit
		}
		return measure.Format(x)
	}
	text += fmt.Sprintf(". The worst is %s, where %s.%s over %s is %s",
		v.Worst, v.Metric, v.Stat, count(v.Trials, "trial"), format(v.Got))

	if v.Factor != 0 {
		text += " and the limit is " + format(v.Want)
	}
	if v.Never > 0 {
		text += fmt.Sprintf(". The awaited event never came in %s", count(v.Never, "trial"))
	}
	if v.Skipped > 0 {
		text += fmt.Sprintf(". The metric does not apply to %s", count(v.Skipped, "further trial"))
	}
	if v.Replay != "" {
		text += fmt.Sprintf(". See %v trial %d", v.Side, v.Example)
	}
	return text + "."
}

// String formats the verdict, its explanation and its command on a line each.
func (v *Verdict) String() string {
	return strings.TrimSpace(fmt.Sprintf("%s (%v): %s\n  %s\n  %s", v.Word(), v.Side, v.Text, v.Detail(), v.Replay))
}

// Holds reports whether all measured expectations hold.
func (sum *Summary) Holds() bool {
	return !slices.ContainsFunc(sum.Verdicts, func(v Verdict) bool { return !v.Holds() && !v.Unmeasured })
}

// Measured reports whether at least one expectation was measured, or there are no expectations.
func (sum *Summary) Measured() bool {
	return len(sum.Verdicts) == 0 || slices.ContainsFunc(sum.Verdicts, func(v Verdict) bool { return !v.Unmeasured })
}

// Sound reports whether every trial kept the invariants and its writes, and could be completed. A trial
// that ends without a leader is sound, because the faults may leave no majority.
func (sum *Summary) Sound() bool {
	for cell, side := range sum.measured() {
		if _, found := firstAborted(sum.results[side][cell]); found {
			return false
		}
	}
	return true
}
