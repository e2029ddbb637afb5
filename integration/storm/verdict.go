package storm

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/timeline"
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

	// Vain, unless it is nil, is a fault that had no effect in a trial, or was never injected there. The trial has
	// then not tested the expectation. Vain is set only if there is no violation.
	Vain *timeline.Record

	// Example is the number of the trial that contributes most to a violation, or that has the fault Vain. Replay is
	// the command that repeats it, and is empty if the expectation holds.
	Example uint64
	Replay  string
}

func (sum *Summary) judge(side Side, e *Expectation) Verdict {
	v := Verdict{Expectation: *e, Side: side, Unmeasured: true}
	if side == Real && metrics[metricIndex(e.Metric)].simulatedOnly {
		return v
	}

	least := 0.0   // the margin of the worst cell
	var used []int // the cells on which the verdict rests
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
		want := sum.limit(side, c, e)
		used = append(used, i)
		if e.Factor != 0 {
			used = append(used, c.baseline)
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
	if trial, fault := sum.firstVain(side, used); fault != nil && v.Holds() {
		v.Example = trial
		v.Vain = fault
	}
	if v.Violated > 0 || v.Vain != nil {
		v.Replay = sum.command(side, v.Example)
	}
	return v
}

// limit returns the value with which an expectation compares the statistic of a cell.
func (sum *Summary) limit(side Side, c *Cell, e *Expectation) float64 {
	if e.Factor == 0 {
		return e.Value
	}
	return e.Value + e.Factor*sum.values(side, c.baseline, e.Metric).Stat(e.Stat)
}

// firstVain returns the first trial of the cells that has a vain fault, and that fault or nil.
func (sum *Summary) firstVain(side Side, cells []int) (trial uint64, fault *timeline.Record) {
	for _, cell := range cells {
		results := sum.results[side][cell]
		i := slices.IndexFunc(results, func(r Result) bool { return sum.vain[side][r.Trial] != nil })
		if i >= 0 && !sum.toleratesMissed(side, cell) {
			return results[i].Trial, sum.vain[side][results[i].Trial]
		}
	}
	return 0, nil
}

// toleratesMissed reports whether the scenario limits the faults that a cell may miss, and the cell keeps all limits.
func (sum *Summary) toleratesMissed(side Side, cell int) (limited bool) {
	c := &sum.Spec.Cells[cell]
	for i := range sum.Spec.Expect {
		e := &sum.Spec.Expect[i]
		if e.Metric != "missed" || !slices.Contains(sum.Spec.cellsOf(e), cell) {
			continue
		}
		if !e.holds(sum.values(side, cell, e.Metric).Stat(e.Stat), sum.limit(side, c, e)) {
			return false
		}
		limited = true
	}
	return limited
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

// Holds reports whether some cell was checked, none violates the expectation, and the verdict is not inconclusive.
func (v *Verdict) Holds() bool { return v.Cells > 0 && v.Violated == 0 && !v.Inconclusive() }

// Inconclusive reports whether the expectation would hold, but a fault was in vain.
func (v *Verdict) Inconclusive() bool { return v.Vain != nil }

// Word returns "holds", "VIOLATED", "inconclusive" or "not measured".
func (v *Verdict) Word() string {
	switch {
	case v.Unmeasured:
		return "not measured"
	case v.Inconclusive():
		return "inconclusive"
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
	case v.Inconclusive():
		return fmt.Sprintf("No cell violates it, but %v trial %d has missed the fault %s (%s). "+
			"Change the timeline, or allow that with an expectation like missed.max <= 1.",
			v.Side, v.Example, v.Vain.Fault, v.Vain.Problem)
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

// Violated reports whether some measured expectation neither holds nor is inconclusive.
func (sum *Summary) Violated() bool {
	return slices.ContainsFunc(sum.Verdicts, func(v Verdict) bool {
		return !v.Holds() && !v.Unmeasured && !v.Inconclusive()
	})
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
