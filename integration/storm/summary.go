package storm

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/simulate"
)

// A Summary holds the aggregated results of a run.
type Summary struct {
	Spec *Spec
	// Trials is the number of simulations with results, and Failed the number of those that failed.
	Trials, Failed uint64
	// Verdicts has one element for each expectation, in order.
	Verdicts []Verdict
	cells    [][]measure.Values // measured values, by parameter combination and then by metric
}

// A Verdict is the result of checking one expectation against the measurements.
type Verdict struct {
	Expectation
	// Got is the measured statistic, and Want the value that it was compared with.
	Got, Want float64
	Holds     bool
	// Unmeasured is set if the experiment used real processes, which cannot provide the data that
	// the expectation needs.
	Unmeasured bool
	// Cells and Trials are the numbers of parameter combinations and measurements that the
	// expectation applies to.
	Cells  int
	Trials uint64
	// Example is the number of a simulation that violates an expectation about a maximum or
	// minimum, or -1 if there is none.
	Example int64
}

// Summarize reads and evaluates the results in dir. partial is true if some results are missing.
func (s *Spec) Summarize(dir string) (sum *Summary, partial bool, err error) {
	sum = &Summary{Spec: s, cells: make([][]measure.Values, len(s.Cells))}
	for i := range sum.cells {
		sum.cells[i] = make([]measure.Values, len(metrics))
	}
	worst := make([]example, len(s.Expect))
	err = s.each(dir, nil, func(r *Result) {
		sum.Trials++
		if r.Failure != "" {
			sum.Failed++
		}
		for m, v := range r.Values {
			if of := &sum.cells[r.Trial/s.Seeds][m]; !math.IsNaN(v) {
				*of = append(*of, v)
			}
		}
		for i := range s.Expect {
			worst[i].look(s, &s.Expect[i], r)
		}
	})
	if err != nil {
		return nil, false, err
	}
	for i := range s.Expect {
		sum.Verdicts = append(sum.Verdicts, sum.judge(&s.Expect[i], &worst[i]))
	}
	return sum, sum.Trials < s.Trials(), nil
}

// An example identifies the simulation with the highest or lowest value of a metric.
type example struct {
	trial int64
	value float64
	found bool
}

func (x *example) look(s *Spec, e *Expectation, r *Result) {
	v := r.Values[metricIndex(e.Metric)]
	if math.IsNaN(v) || e.Stat != "max" && e.Stat != "min" || !e.matches(&s.Cells[r.Trial/s.Seeds]) {
		return
	}
	if !x.found || e.Stat == "max" && v > x.value || e.Stat == "min" && v < x.value {
		*x = example{int64(r.Trial), v, true}
	}
}

// of returns the values of a metric for all matching parameter combinations, and the number of
// those combinations.
func (sum *Summary) of(metric int, matches func(*Cell) bool) (all measure.Values, cells int) {
	for i := range sum.cells {
		if matches(&sum.Spec.Cells[i]) {
			all = append(all, sum.cells[i][metric]...)
			cells++
		}
	}
	return all, cells
}

func (sum *Summary) judge(e *Expectation, worst *example) Verdict {
	m := metricIndex(e.Metric)
	all, cells := sum.of(m, e.matches)
	v := Verdict{Expectation: *e, Got: all.Stat(e.Stat), Want: e.Value, Cells: cells, Trials: uint64(len(all)), Example: -1}
	if e.OfBaseline {
		where := Expectation{Where: map[string]string{}}
		maps.Copy(where.Where, e.Where)
		where.Where["transport"] = sum.Spec.Baseline
		base, _ := sum.of(m, where.matches)
		v.Want = e.Value * base.Stat(e.Stat)
	}
	// A missing value satisfies no expectation. NaN needs an explicit check because NaN != x is
	// true.
	v.Unmeasured = !sum.Spec.Measures(e.Metric) || sum.Spec.Real && cells == 0
	v.Holds = !math.IsNaN(v.Got) && !math.IsNaN(v.Want) && e.holds(v.Got, v.Want)
	if !v.Holds && worst.found {
		v.Example = worst.trial
	}
	return v
}

// Holds reports whether all measured expectations hold.
func (sum *Summary) Holds() bool {
	return !slices.ContainsFunc(sum.Verdicts, func(v Verdict) bool { return !v.Holds && !v.Unmeasured })
}

// Measured reports whether at least one expectation was measured, or there are no expectations.
func (sum *Summary) Measured() bool {
	return len(sum.Verdicts) == 0 || slices.ContainsFunc(sum.Verdicts, func(v Verdict) bool { return !v.Unmeasured })
}

// Word returns "holds", "VIOLATED" or "not measured".
func (v *Verdict) Word() string {
	switch {
	case v.Unmeasured:
		return "not measured"
	case v.Holds:
		return "holds"
	}
	return "VIOLATED"
}

// String formats the verdict as one line.
func (v *Verdict) String() string {
	if v.Unmeasured {
		return fmt.Sprintf("%-8s  %s: unavailable with real processes", v.Word(), v.Text)
	}
	text := fmt.Sprintf("%-8s  %s: %s of %d trials in %d cells", v.Word(), v.Text, measure.Format(v.Got), v.Trials, v.Cells)
	if v.OfBaseline {
		text += fmt.Sprintf(", compared with %s", measure.Format(v.Want))
	}
	if v.Example >= 0 {
		text += fmt.Sprintf("; trial %d", v.Example)
	}
	return text
}

// Write prints the verdicts and a table of results by transport.
func (sum *Summary) Write(w io.Writer) error {
	fmt.Fprintf(w, "%s: %d trials, %d failed\n\n", sum.Spec.Name, sum.Trials, sum.Failed)
	for i := range sum.Verdicts {
		fmt.Fprintf(w, "%s\n", sum.Verdicts[i].String())
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprint(t, "\ntransport\ttrials\tfailed\trounds, max\tsplit votes\ttime to leader, median\t95%\tp99\tunavailable, median\t95%\tp99\twrites/s\tmessages per write\t\n")
	for _, name := range TransportNames() {
		of := func(metric string) measure.Values {
			all, _ := sum.of(metricIndex(metric), func(c *Cell) bool { return c.Value("transport") == name })
			return all
		}
		failed := of("failed")
		if len(failed) == 0 {
			continue
		}
		rounds, split, leader, gap, ops, messages := of("rounds"), of("split_votes"), of("time_to_leader"), of("unavailable"), of("ops"), of("messages_per_op")
		fmt.Fprintf(t, "%s\t%d\t%.0f\t%s\t%s\t%s\t%s\t%s\t%s\t\n", name, len(failed), failed.Stat("sum"), measure.Format(rounds.Stat("max")), measure.Format(split.Stat("sum")),
			spread(leader), spread(gap), measure.Format(ops.Stat("p50")), measure.Format(messages.Stat("p50")))
	}
	fmt.Fprintf(t, "times in ms of %s\t\n", sum.Spec.clock())
	return t.Flush()
}

// spread formats the median, its confidence interval and the 99th percentile.
func spread(s measure.Values) string {
	m := s.Median()
	return fmt.Sprintf("%s\t%s-%s\t%s", measure.Format(m.Median), measure.Format(m.Lo), measure.Format(m.Hi), measure.Format(s.Stat("p99")))
}

// Replay reruns one simulation and compares its result with the one stored in dir. If trace is set,
// it first prints the events with their simulated times.
func (s *Spec) Replay(w io.Writer, dir string, trial uint64, trace bool) error {
	if s.Real {
		return errors.New("experiments with real processes are not deterministic and cannot be replayed")
	}
	var tell func(at time.Duration, what string)
	if trace {
		tell = simulate.TraceTo(w)
	}
	again, err := s.simulate(trial, tell)
	if err != nil {
		return err
	}
	again.Failure = strings.Join(strings.Fields(again.Failure), " ")
	row := s.row(&again)
	for i, name := range header() {
		fmt.Fprintf(w, "%-16s %s\n", name, row[i])
	}
	before := ""
	err = s.each(dir, nil, func(r *Result) {
		if r.Trial == trial {
			before = line(s.row(r))
		}
	})
	switch {
	case err != nil:
		return err
	case before == "":
		fmt.Fprintln(w, "no stored result for this simulation")
	case before != line(row):
		return fmt.Errorf("the stored result differs from the result of the replay: %s", strings.TrimSpace(before))
	default:
		fmt.Fprintln(w, "matches the stored result")
	}
	return nil
}
