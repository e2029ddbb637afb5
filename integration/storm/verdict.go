package storm

import (
	"fmt"
	"math"
	"slices"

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
	// Unfinished is the number of violations that are due only to outages that outlasted their trials.
	Unfinished int
	// Truncated is the number of cells in which a comparison with the baseline holds, but might not if such
	// outages had been measured to their ends. They are no violations, because both trials are equally long.
	Truncated int
	// Unmeasured is set if no selected cell has run on this side, or if the side lacks the metric.
	Unmeasured bool

	// Worst names the cell that violates the expectation most, or comes closest to that. Got is its
	// statistic over Trials trials, and Want the value that Got was compared with.
	Worst  string
	Got    float64
	Want   float64
	Trials int
	// Example is the number of a trial of that cell that contributes most to a violation, or -1.
	Example int64
}

func (sum *Summary) judge(side Side, e *Expectation) Verdict {
	v := Verdict{Expectation: *e, Side: side, Unmeasured: true, Got: math.NaN(), Want: math.NaN(), Example: -1}
	if side == Real && metrics[metricIndex(e.Metric)].simulatedOnly {
		return v
	}

	selected := sum.Spec.cellsOf(e)
	for _, i := range selected {
		c := &sum.Spec.Cells[i]
		lacksBaseline := e.Factor != 0 && len(sum.results[side][c.baseline]) == 0
		if len(sum.results[side][i]) == 0 || lacksBaseline {
			continue
		}
		v.Unmeasured = false

		values := sum.values(side, i, e.Metric)
		got := values.Stat(e.Stat)
		want := e.Value
		if e.Factor != 0 {
			want += e.Factor * sum.values(side, c.baseline, e.Metric).Stat(e.Stat)
		}
		if math.IsNaN(got) || math.IsNaN(want) {
			continue
		}

		v.Cells++
		unfinished := e.reliesOnUnfinishedOutage(sum.results[side][i], want)
		switch {
		case !e.holds(got, want):
			v.Violated++
		case unfinished && e.Factor != 0:
			v.Truncated++
		case unfinished:
			v.Violated++
			v.Unfinished++
		}

		if v.Cells == 1 || e.margin(got, want) < e.margin(v.Got, v.Want) {
			v.Worst = c.describe(sum.swept)
			v.Got = got
			v.Want = want
			v.Trials = len(values)
			v.Example = e.worstTrial(sum.results[side][i], want)
		}
	}

	v.Unchecked = len(selected) - v.Cells
	if v.Violated == 0 {
		v.Example = -1
	}
	return v
}

// reliesOnUnfinishedOutage reports whether a limit on outages would be violated if those that
// outlasted their trials went on forever.
func (e *Expectation) reliesOnUnfinishedOutage(results []Result, limit float64) bool {
	isOutage := e.Metric == "unavailable" || e.Metric == "downtime"
	if !isOutage {
		return false
	}

	var values measure.Values
	for _, r := range results {
		switch v := r.Values[metricIndex(e.Metric)]; {
		case r.Values[metricIndex("unrecovered")] > 0:
			values = append(values, math.MaxFloat32) // Infinities cannot be interpolated.
		case !math.IsNaN(v):
			values = append(values, v)
		}
	}
	return !e.holds(values.Stat(e.Stat), limit)
}

// worstTrial returns the number of the trial whose own value fares worst in the comparison, or -1.
func (e *Expectation) worstTrial(results []Result, want float64) int64 {
	worst := int64(-1)
	least := math.Inf(1)
	for _, r := range results {
		if margin := e.margin(r.Values[metricIndex(e.Metric)], want); margin < least {
			worst = int64(r.Trial)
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

	unit := ""
	if m.isTime() && v.Stat != "count" {
		unit = " " + m.unit
	}
	text += fmt.Sprintf(". The worst is %s, where %s.%s over %s is %s%s",
		v.Worst, v.Metric, v.Stat, count(v.Trials, "trial"), measure.Format(v.Got), unit)

	if v.Factor != 0 {
		text += fmt.Sprintf(" and the limit is %s%s", measure.Format(v.Want), unit)
	}
	if v.Unfinished > 0 {
		text += fmt.Sprintf(". In %s, outages had not ended: raise the duration", count(v.Unfinished, "cell"))
	}
	if v.Truncated > 0 {
		text += fmt.Sprintf(". In %s, it relies on outages that had not ended", count(v.Truncated, "cell"))
	}
	if v.Example >= 0 {
		text += fmt.Sprintf(". See trial %d", v.Example)
	}
	return text + "."
}

// String formats the verdict as two lines.
func (v *Verdict) String() string {
	return fmt.Sprintf("%s (%v): %s\n  %s", v.Word(), v.Side, v.Text, v.Detail())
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
		for _, r := range sum.results[side][cell] {
			if r.Failure != "" && r.Failure != noLeader {
				return false
			}
		}
	}
	return true
}
