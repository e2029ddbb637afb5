package storm

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	"al.essio.dev/pkg/shellescape"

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

	tool, dir string // absolute paths of this program and of the run
	swept     []string
	results   [sides][][]Result                  // by side and then by cell
	vain      [sides]map[uint64]*timeline.Record // by side and then by trial; see vainFault
}

// Totals counts the trials of one side.
type Totals struct {
	Side   Side   `json:"side"`
	Trials uint64 `json:"trials"`
	Failed uint64 `json:"failed"`
	// Planned is the number of trials that the scenario has on each side.
	Planned uint64 `json:"planned"`
	// Missed is the number of trials in which a fault found no target, or had no effect.
	Missed uint64 `json:"missed"`
	// Unrecovered is the number of trials that ended in an outage.
	Unrecovered uint64 `json:"unrecovered"`
	// Example describes a failed trial, preferably one that did not merely end without a leader. Replay is the
	// command that repeats it.
	Example string `json:"example,omitempty"`
	Replay  string `json:"replay,omitempty"`
}

func (sum *Summary) addTo(t *Totals, r *Result) {
	t.Trials++
	if r.stored("missed") > 0 {
		t.Missed++
	}
	if r.stored("unrecovered") > 0 {
		t.Unrecovered++
	}
	if r.Failure == "" {
		return
	}

	t.Failed++
	if t.Example == "" || r.aborted() {
		t.Example = fmt.Sprintf("trial %d: %s", r.Trial, r.Failure)
		t.Replay = sum.command(t.Side, r.Trial)
	}
}

// String formats the totals as one line.
func (t Totals) String() string {
	text := fmt.Sprintf("%s, %d failed", count(int(t.Planned), t.Side.String()+" trial"), t.Failed)
	if t.Trials < t.Planned {
		text = fmt.Sprintf("%d of %s", t.Trials, text)
	}
	if t.Example != "" {
		text += " (" + t.Example + ")"
	}
	if t.Unrecovered > 0 {
		text += fmt.Sprintf("; %d ended in an outage", t.Unrecovered)
	}
	if t.Missed > 0 {
		text += fmt.Sprintf("; in %d of them, a fault found no target in time or had no effect", t.Missed)
	}
	return text
}

// command returns a shell command that repeats a trial, and works in any directory.
func (sum *Summary) command(side Side, trial uint64) string {
	words := []string{sum.tool, "storm", "replay", sum.dir, strconv.FormatUint(trial, 10)}
	if side == Real {
		words = append(words, "--real")
	}
	return shellescape.QuoteCommand(words)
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
	tool, toolErr := os.Executable()
	path, pathErr := filepath.Abs(dir)
	if err := errors.Join(toolErr, pathErr); err != nil {
		return nil, false, err
	}

	sum = &Summary{Spec: s, tool: tool, dir: path, swept: s.Swept(nil)}
	if len(sum.swept) == 0 {
		sum.swept = []string{"transport"} // The only cell needs a name too.
	}

	for side := range sides {
		totals := Totals{Side: side, Planned: s.Trials()}
		cells := make([][]Result, len(s.Cells))
		err := s.each(side.results(dir), nil, func(r *Result) {
			sum.addTo(&totals, r)
			cell := r.Trial / s.Seeds
			cells[cell] = append(cells[cell], *r)
		})
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, false, err
		}

		if sum.vain[side], err = readVain(side.faults(dir)); err != nil {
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
	for _, r := range sum.results[side][cell] {
		if v := r.value(side, metric); !math.IsNaN(v) {
			all = append(all, v)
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

// columns returns the statistics of the table of cells, in groups that each fit the width of a page.
func (sum *Summary) columns() [][]string {
	outages := []string{"trials", "failed", "unavailable.p50", "unavailable.p99", "downtime.p50"}
	elections := []string{"elections.mean", "terms.p99", "rounds.max", "gave_up.sum"}
	writes := []string{"ops.p50", "latency.p50", "tail_latency.p50"}

	if slices.ContainsFunc(sum.Sides, func(t Totals) bool { return t.Unrecovered > 0 }) {
		writes = append(writes, "unrecovered.sum")
	}
	if slices.ContainsFunc(sum.Sides, func(t Totals) bool { return t.Missed > 0 }) {
		elections = append(elections, "missed.sum")
	}
	if slices.Contains(sum.Spec.values("delivery", nil), "ordered") {
		writes = append(writes, "ordered.min")
	}
	return [][]string{outages, elections, writes}
}

// table returns a header, followed by a row for each cell and side. The dimensions and the side precede the columns.
func (sum *Summary) table(columns []string) [][]string {
	rows := [][]string{slices.Concat(sum.swept, []string{"side"}, columns)}
	for cell, side := range sum.measured() {
		var row []string
		for _, name := range sum.swept {
			row = append(row, sum.Spec.Cells[cell].label(name))
		}
		row = append(row, side.String())

		for _, column := range columns {
			switch metric, stat, _ := strings.Cut(column, "."); column {
			case "trials":
				row = append(row, strconv.Itoa(len(sum.results[side][cell])))
			case "unavailable.p50":
				row = append(row, formatMedian(sum.values(side, cell, metric)))
			default:
				row = append(row, formatValue(sum.values(side, cell, metric).Stat(cmp.Or(stat, "sum"))))
			}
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

// neverNote explains infinite values.
const neverNote = "∞ stands for an event that a trial never reached: a new leader, the end of an outage, " +
	"or an acknowledgment."

// tableNote explains the table.
const tableNote = "Times are in ms. The median in each row has its confidence interval in parentheses.\n" +
	neverNote + "\n" + measure.IntervalNote

// Write prints the totals, the table of cells and the verdicts.
func (sum *Summary) Write(w io.Writer) error {
	for _, totals := range sum.Sides {
		fmt.Fprintf(w, "%s: %v\n", sum.Spec.Name, totals)
		if totals.Replay != "" {
			fmt.Fprintf(w, "  %s\n", totals.Replay)
		}
	}
	fmt.Fprintln(w)

	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	if rows := sum.table(slices.Concat(sum.columns()...)); len(rows) > maxPrintedRows {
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
