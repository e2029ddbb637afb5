package storm

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"math"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// maxPrintedRows bounds the table that Summary.Write prints. The report has all rows.
const maxPrintedRows = 100

// A Summary holds the results of a run, by side and cell.
type Summary struct {
	Spec *Spec
	// Sides describes each side that has results.
	Sides []Totals
	// Verdicts has one element for each of these sides and each expectation.
	Verdicts []Verdict

	swept   []string
	results [sides][][]Result // by side and then by cell
}

// Totals counts the trials of one side.
type Totals struct {
	Side   Side   `json:"side"`
	Trials uint64 `json:"trials"`
	Failed uint64 `json:"failed"`
	// Missed is the number of trials in which a fault found no target.
	Missed uint64 `json:"missed"`
	// Unrecovered is the number of trials that ended during their longest outage.
	Unrecovered uint64 `json:"unrecovered"`
	// Example describes a failed trial, preferably one that did not merely end without a leader.
	Example string `json:"example,omitempty"`
}

func (t *Totals) add(r *Result) {
	t.Trials++
	if r.Values[metricIndex("missed")] > 0 {
		t.Missed++
	}
	if r.Values[metricIndex("unrecovered")] > 0 {
		t.Unrecovered++
	}
	if r.Failure == "" {
		return
	}

	t.Failed++
	if t.Example == "" || r.Failure != noLeader {
		t.Example = fmt.Sprintf("trial %d: %s", r.Trial, r.Failure)
	}
}

// String formats the totals as one line.
func (t Totals) String() string {
	text := fmt.Sprintf("%s, %d failed", count(int(t.Trials), t.Side.String()+" trial"), t.Failed)
	if t.Example != "" {
		text += " (" + t.Example + ")"
	}
	if t.Unrecovered > 0 {
		text += fmt.Sprintf("; %d ended during their longest outage, which is thus longer than reported", t.Unrecovered)
	}
	if t.Missed > 0 {
		text += fmt.Sprintf("; in %d of them, a fault was not injected for lack of a target or of time", t.Missed)
	}
	return text
}

// count returns a number followed by the singular or plural of a noun.
func count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}

// Summarize reads and evaluates the results in dir. partial is true if the directory has some of the
// simulated results but not all, or no results of either side.
func (s *Spec) Summarize(dir string) (sum *Summary, partial bool, err error) {
	sum = &Summary{Spec: s, swept: s.Swept(nil)}
	if len(sum.swept) == 0 {
		sum.swept = []string{"transport"} // The only cell needs a name too.
	}

	for side := range sides {
		totals := Totals{Side: side}
		cells := make([][]Result, len(s.Cells))
		err := s.each(side.results(dir), nil, func(r *Result) {
			totals.add(r)
			cell := r.Trial / s.Seeds
			cells[cell] = append(cells[cell], *r)
		})
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, false, err
		}

		sum.results[side] = cells
		if totals.Trials == 0 {
			continue
		}

		sum.Sides = append(sum.Sides, totals)
		for i := range s.Expect {
			sum.Verdicts = append(sum.Verdicts, sum.judge(side, &s.Expect[i]))
		}
		if side == Simulated {
			partial = totals.Trials < s.Trials()
		}
	}
	return sum, partial || len(sum.Sides) == 0, nil
}

// values returns the values of a metric in the trials of one side and cell that have it.
func (sum *Summary) values(side Side, cell int, metric string) (all measure.Values) {
	m := metricIndex(metric)
	for _, r := range sum.results[side][cell] {
		if !math.IsNaN(r.Values[m]) {
			all = append(all, r.Values[m])
		}
	}
	return all
}

// measured iterates over the cells, and for each over the sides that have results for it.
func (sum *Summary) measured() iter.Seq2[int, Side] {
	return func(yield func(int, Side) bool) {
		for cell := range sum.Spec.Cells {
			for side := range sides {
				if len(sum.results[side][cell]) > 0 && !yield(cell, side) {
					return
				}
			}
		}
	}
}

// tableColumns lists the statistics of the table that follow the median of the metric unavailable.
var tableColumns = []string{
	"unavailable.p99", "downtime.p50", "elections.mean", "terms.p99", "rounds.max", "gave_up.sum",
	"ops.p50", "latency.p50", "tail_latency.p50",
}

// table returns a header, followed by a row for each cell and side.
func (sum *Summary) table() [][]string {
	columns := tableColumns
	if slices.Contains(sum.Spec.values("delivery", nil), "ordered") {
		columns = slices.Concat(columns, []string{"ordered.min"})
	}
	if slices.ContainsFunc(sum.Sides, func(t Totals) bool { return t.Missed > 0 }) {
		columns = slices.Concat(columns, []string{"missed.sum"})
	}
	if slices.ContainsFunc(sum.Sides, func(t Totals) bool { return t.Unrecovered > 0 }) {
		columns = slices.Concat(columns, []string{"unrecovered.sum"})
	}
	rows := [][]string{slices.Concat(sum.swept, []string{"side", "trials", "failed", "unavailable.p50"}, columns)}

	for cell, side := range sum.measured() {
		var row []string
		for _, name := range sum.swept {
			row = append(row, sum.Spec.Cells[cell].Value(name))
		}

		failed := sum.values(side, cell, "failed")
		row = append(row, side.String(), strconv.Itoa(len(failed)), formatValue(failed.Stat("sum")))
		row = append(row, formatMedian(sum.values(side, cell, "unavailable")))
		for _, column := range columns {
			metric, stat, _ := strings.Cut(column, ".")
			row = append(row, formatValue(sum.values(side, cell, metric).Stat(stat)))
		}
		rows = append(rows, row)
	}
	return rows
}

// missing stands for a statistic of no values.
const missing = "-"

func formatValue(x float64) string {
	if math.IsNaN(x) {
		return missing
	}
	return measure.Format(x)
}

// formatMedian adds the interval to a median of several values.
func formatMedian(values measure.Values) string {
	if len(values) < 2 {
		return formatValue(values.Stat("p50"))
	}
	return values.Median().String()
}

// tableNote explains the table.
var tableNote = "Times are in ms. The median in each row has its confidence interval in parentheses.\n" +
	fmt.Sprintf("A write that fails counts as a latency of at least %d ms.\n", timeline.FailedLatency.Milliseconds()) +
	measure.IntervalNote

// Write prints the totals, the table of cells and the verdicts.
func (sum *Summary) Write(w io.Writer) error {
	for _, totals := range sum.Sides {
		fmt.Fprintf(w, "%s: %v\n", sum.Spec.Name, totals)
	}
	fmt.Fprintln(w)

	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	if rows := sum.table(); len(rows) > maxPrintedRows {
		fmt.Fprintf(t, "The table of cells has %d rows, and is only in the report.\n", len(rows)-1)
	} else {
		for _, row := range rows {
			fmt.Fprintln(t, strings.Join(row, "\t"))
		}
		fmt.Fprintln(t, tableNote)
	}

	for i := range sum.Verdicts {
		fmt.Fprintf(t, "\n%v\n", &sum.Verdicts[i])
	}
	return t.Flush()
}
