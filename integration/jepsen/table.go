package jepsen

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/measure"
)

// A table has a column for each Test.Heading. Its first row holds the headings.
type table struct {
	rows    [][]string
	columns [][]*Results
	tests   []*Test // the first test of each column
}

func newTable(title string, entries []Entry) *table {
	heads := []string{title}
	var columns [][]*Results
	var tests []*Test
	for _, e := range entries {
		head := e.Test.Heading()
		if !slices.Contains(heads, head) {
			heads = append(heads, head)
			columns = append(columns, nil)
			tests = append(tests, e.Test)
		}
		i := slices.Index(heads, head) - 1
		columns[i] = append(columns[i], e.Results)
	}
	return &table{rows: [][]string{heads}, columns: columns, tests: tests}
}

// row adds a row to the table, unless all its cells are empty.
func (t *table) row(name string, cell func([]*Results) string) {
	cells := []string{name}
	for _, c := range t.columns {
		cells = append(cells, cell(c))
	}
	if strings.Join(cells[1:], "") != "" {
		t.rows = append(t.rows, cells)
	}
}

// flagRows adds a row for each flag that the members of any column got.
func (t *table) flagRows() {
	var all Flags
	for _, test := range t.tests {
		all = all.With(test.effectiveFlags())
	}

	for _, name := range all.names() {
		cells := []string{"--" + name}
		for _, test := range t.tests {
			value, passed := test.effectiveFlags()[name]
			_, chosen := test.ChosenFlags()[name]
			switch {
			case !passed:
				value = "not passed"
			case isDVFlag(name) && test.Transport == Stock:
				value += " while swapped"
			case !chosen && test.has(runsFirst):
				value += " after a restart"
			}
			cells = append(cells, value)
		}
		t.rows = append(t.rows, cells)
	}
}

// CompareAvailability returns a table of the availability in the given checked tests, with a row
// for each kind of fault. The first row holds the headings.
func CompareAvailability(entries []Entry) (rows [][]string) {
	t := newTable("failed requests / lost sessions / new terms", entries)
	for _, name := range t.faultNames() {
		t.row(name, func(all []*Results) string {
			var sum Availability
			faults := 0
			for _, r := range all {
				for _, f := range r.Faults {
					if f.Fault == name && f.measured() {
						sum.add(f.Availability)
						faults++
					}
				}
			}
			if faults == 0 {
				return ""
			}
			return fmt.Sprintf("%d / %d / %d in %d×", sum.Failed, sum.Lost, sum.Terms, faults)
		})
	}
	return t.rows
}

// Compare returns a table of the write gaps, operation counts, flags and verdicts of the given checked
// tests, with a column for each combination of transport and cluster size. The first row holds the
// headings. A scenario can have many cells, so its table has a row for each, and no flags: see [CellFlags].
func Compare(entries []Entry) (rows [][]string) {
	if entries[0].Test.Existing != nil {
		return summarizeExisting(entries[0])
	}

	t := newTable("longest time without a write, ms", entries)
	t.row("between faults", func(all []*Results) string {
		return millis(slices.MaxFunc(all, func(a, b *Results) int { return int(a.BaselineGap - b.BaselineGap) }).BaselineGap)
	})
	for _, name := range t.faultNames() {
		t.row(name, func(all []*Results) string { return gaps(all, name) })
	}
	t.row("operations: ok / fail / info", func(all []*Results) string {
		n := map[history.Type]int{}
		for _, r := range all {
			for how, count := range r.Ops {
				n[how] += count
			}
		}
		return fmt.Sprintf("%d / %d / %d", n[history.OK], n[history.Fail], n[history.Info])
	})

	if entries[0].Test.Scenario != nil {
		t.row("missed faults", missedFaults)
		t.row("verdict", worstVerdict)
		return t.transposed()
	}
	t.flagRows()
	t.row("verdict", worstVerdict)
	return t.rows
}

// summarizeExisting returns the table of a test of an existing cluster.
func summarizeExisting(e Entry) [][]string {
	r := e.Results
	latency := func(l Latency) string {
		return fmt.Sprintf("%.1f / %.1f", measure.Millis(l.Median), measure.Millis(l.P99))
	}
	operations := fmt.Sprintf("%d / %d / %d", r.Ops[history.OK], r.Ops[history.Fail], r.Ops[history.Info])

	rows := [][]string{
		{"existing cluster", e.Test.Heading()},
		{"writes: median / p99, ms", latency(r.WriteLatency)},
		{"reads: median / p99, ms", latency(r.ReadLatency)},
		{"elections", strconv.Itoa(len(r.Elections))},
		{"operations: ok / fail / info", operations},
	}

	const gap = "longest time without a write, ms"
	if len(r.Faults) == 0 {
		rows = append(rows, []string{gap, millis(r.BaselineGap)})
	} else {
		rows = append(rows, []string{gap + ": between faults", millis(r.BaselineGap)})
	}
	for _, name := range newTable("", []Entry{e}).faultNames() {
		if cell := gaps([]*Results{r}, name); cell != "" {
			rows = append(rows, []string{gap + ": " + name, cell})
		}
	}
	return append(rows, []string{"verdict", r.Verdict.String()})
}

// CellFlags returns a table of the flags of each cell of a scenario. The first row holds the headings.
func CellFlags(entries []Entry) [][]string {
	rows := [][]string{{"cell", "flags"}}
	for _, t := range newTable("", entries).tests {
		flags := t.effectiveFlags()
		text := flags.For(t.Transport).String()
		if dv := flags.OnlyDV(); t.Transport == Stock && len(dv) > 0 {
			text += ", and while swapped " + dv.String()
		}
		rows = append(rows, []string{t.Heading(), text})
	}
	return rows
}

// faultNames returns the names of all faults that the table's tests can have.
func (t *table) faultNames() []string {
	var names []string
	for _, k := range faultKinds {
		names = append(names, k.nemesis+" "+k.target)
	}

	for _, test := range t.tests {
		candidates := test.Nemeses
		if test.Scenario != nil {
			for _, step := range test.Scenario.Timeline {
				candidates = append(candidates, step.Name())
			}
		}
		for _, name := range candidates {
			if !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	return names
}

func (t *table) transposed() [][]string {
	columns := make([][]string, len(t.rows[0]))
	for _, row := range t.rows {
		for i, cell := range row {
			columns[i] = append(columns[i], cell)
		}
	}
	return columns
}

func missedFaults(all []*Results) string {
	missed := 0
	for _, r := range all {
		missed += r.Missed
	}
	return strconv.Itoa(missed)
}

func worstVerdict(all []*Results) string {
	return slices.MaxFunc(all, func(a, b *Results) int { return int(a.Verdict - b.Verdict) }).Verdict.String()
}

// gaps formats the longest write gap of a fault. If the fault was injected more than once, it adds
// the count and the median. It says so if an injection had no effect, or no end.
func gaps(all []*Results, fault string) string {
	var v measure.Values
	note := ""
	for _, r := range all {
		for _, f := range r.Faults {
			if f.Fault == fault {
				v = append(v, measure.Millis(f.Gap))
				if !f.Done {
					note = ", not completed"
				}
			}
		}
	}
	switch len(v) {
	case 0:
		return ""
	case 1:
		return fmt.Sprintf("%.0f%s", v[0], note)
	}
	return fmt.Sprintf("%.0f (median of %d: %.0f)%s", v.Stat("max"), len(v), v.Stat("p50"), note)
}

func millis(d time.Duration) string { return fmt.Sprintf("%.0f", measure.Millis(d)) }

// WriteTable writes rows as Markdown, aligned for a terminal.
func WriteTable(out io.Writer, rows [][]string) {
	w := tabwriter.NewWriter(out, 0, 0, 1, ' ', 0)
	for _, cells := range slices.Insert(slices.Clone(rows), 1, slices.Repeat([]string{"---"}, len(rows[0]))) {
		fmt.Fprintf(w, "| %s\t|\n", strings.Join(cells, "\t| "))
	}
	w.Flush()
}

// WriteResults prints the result of each checker. It lists the first anomaly of each kind, and
// every anomaly that is not tied to specific operations.
func WriteResults(out io.Writer, checkers ...workload.Result) {
	for _, c := range checkers {
		fmt.Fprintf(out, "  %-9s  %-7s  %s\n", c.Checker, c.Verdict, c.Note)
		if c.UnknownReason != "" {
			fmt.Fprintf(out, "      %s\n", c.UnknownReason)
		}
		for i, a := range c.Anomalies {
			if len(a.Ops) == 0 {
				fmt.Fprintf(out, "      %s: %s\n", a.Kind, a.Description)
			} else if !slices.ContainsFunc(c.Anomalies[:i], func(b workload.Anomaly) bool { return a.Kind == b.Kind }) {
				fmt.Fprintf(out, "      %s (%d×): %s\n", a.Kind, c.Counts[a.Kind], a.Description)
			}
		}
	}
}
