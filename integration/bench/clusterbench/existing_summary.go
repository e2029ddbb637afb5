package clusterbench

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/integration/rig/measure"
)

// summaryColumns is the width at which the sentences of a summary are wrapped.
const summaryColumns = 100

// notCovered says what no comparison shows.
const notCovered = "Not covered: memory, leases and, by default, large values, where etcd-dv can be worse " +
	"(see docs/limits.md); changes on the hosts between the runs; and elections too rare for so short a run. " +
	"Watch the raft term of a test cluster for a day before you switch in production."

// reversedNote precedes the conclusion if the first file is that of etcd-dv, and the second that of stock etcd.
const reversedNote = "This judges a switch back to stock etcd. To judge a switch to etcd-dv, pass its file second."

// outageNames describes the rows of [ExistingFailover].
var outageNames = map[string]string{
	"failover " + Kill:  "Write outage, leader killed",
	"failover " + Stop:  "Write outage, leader hung",
	"failover " + Cut:   "Write outage, leader cut off",
	"failover " + Stall: "Write outage, leader's disk hung",
}

// A Summary holds the few figures of a comparison that decide whether to switch from one system to the other.
type Summary struct {
	comparison    *measure.Comparison
	before, after string // the names of the systems

	outage, elections summaryRow
	costs             []summaryRow
	// otherLosses holds the figures that are worse, but have no row of their own.
	otherLosses []summaryRow

	electionsBefore, electionsAfter measure.Count
}

// A summaryRow is a line of the table.
type summaryRow struct {
	name          string
	before, after string // with their units
	change        measure.Change
	difference    string          // how large the change is, or why it is unknown
	figure        *measure.Figure // nil if the row has no ratio
}

// Summarize selects the figures of a comparison of the results of [ExistingCost] and [ExistingFailover].
func Summarize(c *measure.Comparison) *Summary {
	before, after := c.Files()
	s := &Summary{
		comparison:      c,
		before:          systemName(before),
		after:           systemName(after),
		electionsBefore: countElections(before),
		electionsAfter:  countElections(after),
	}
	if s.before == s.after {
		s.before = before.Path
		s.after = after.Path
	}

	figures := c.Figures()
	find := func(row, metric string) *measure.Figure {
		i := slices.IndexFunc(figures, func(f measure.Figure) bool { return f.Row == row && f.Metric.Name == metric })
		if i < 0 {
			return nil
		}
		return &figures[i]
	}

	s.outage = worstOutage(figures)
	s.elections = electionRow(s.electionsBefore, s.electionsAfter)
	s.costs = []summaryRow{
		figureRow("Write latency, light load", find("cost puts-light", "p50_ms")),
		figureRow("CPU per write, light load", find("cost puts-light", costCPU)),
		figureRow("Writes per second, 64 clients", find("cost puts", opsPerSecond)),
	}

	for i := range figures {
		f := &figures[i]
		hasRow := slices.ContainsFunc(s.rows(), func(r summaryRow) bool { return r.figure == f })
		if f.Change() == measure.Worse && !hasRow {
			s.otherLosses = append(s.otherLosses, figureRow(describeFigure(f), f))
		}
	}
	return s
}

func (s *Summary) rows() []summaryRow { return append([]summaryRow{s.outage, s.elections}, s.costs...) }

// describeFigure names a figure for a reader who does not know the rows of the benchmarks.
func describeFigure(f *measure.Figure) string {
	for _, row := range CostRows() {
		if f.Row == "cost "+row.Name {
			return fmt.Sprintf("%s (%s)", f.Metric.Title, row.What)
		}
	}
	return fmt.Sprintf("%s (%s)", f.Metric.Title, f.Row)
}

func systemName(f measure.SampleFile) string {
	switch f.Samples[0].System {
	case existing.Stock:
		return "stock etcd"
	case existing.DV:
		return "etcd-dv"
	}
	return f.Path
}

func countElections(f measure.SampleFile) measure.Count {
	return measure.Count{Events: int(f.Total(calmElections)), Seconds: f.Total(calmSeconds)}
}

// worstOutage returns the row of the fault that favors the second system least, so that no fault hides another.
func worstOutage(figures []measure.Figure) summaryRow {
	var outages []summaryRow
	for i, f := range figures {
		if f.Metric.Name == "gap_ms" {
			outages = append(outages, figureRow(outageNames[f.Row], &figures[i]))
		}
	}
	if len(outages) == 0 {
		return figureRow("Write outage, leader failed", nil)
	}

	rank := map[measure.Change]int{measure.Worse: 0, measure.Unresolved: 1, measure.Better: 2}
	return slices.MinFunc(outages, func(a, b summaryRow) int {
		byChange := cmp.Compare(rank[a.change], rank[b.change])
		return cmp.Or(byChange, cmp.Compare(a.figure.Gain().Median, b.figure.Gain().Median))
	})
}

// figureRow accepts nil for a figure that was not measured.
func figureRow(name string, f *measure.Figure) summaryRow {
	if f == nil {
		return summaryRow{name: name, before: "–", after: "–", change: measure.NotMeasured}
	}

	row := summaryRow{
		name:   name,
		before: withUnit(f.Metric, f.Before.Stat("p50")),
		after:  withUnit(f.Metric, f.After.Stat("p50")),
		change: f.Change(),
		figure: f,
	}
	if f.HasTooFew() {
		row.difference = fmt.Sprintf("too few measurements (%d and %d)", len(f.Before), len(f.After))
	} else {
		row.difference = describeRatio(f.Ratio)
	}
	return row
}

func electionRow(before, after measure.Count) summaryRow {
	const name = "Elections without a fault"
	if before.Seconds == 0 || after.Seconds == 0 {
		return figureRow(name, nil)
	}

	row := summaryRow{
		name:   name,
		before: describeCount(before),
		after:  describeCount(after),
		change: measure.ChangeOfRate(before, after),
	}
	switch {
	case before.Events+after.Events == 0:
		row.difference = "none seen"
	case row.change == measure.Unresolved:
		row.difference = "the difference may be chance"
	default:
		row.difference = "the difference is beyond chance"
	}
	return row
}

// conclusion returns the answer to the question whether to switch, and its reasons.
func (s *Summary) conclusion() (answer, reasons string) {
	has := func(change measure.Change) bool {
		return slices.ContainsFunc(s.rows(), func(r summaryRow) bool { return r.change == change })
	}
	hasGains := has(measure.Better)
	hasLosses := has(measure.Worse) || len(s.otherLosses) > 0
	hasTooFew := slices.ContainsFunc(s.rows(), func(r summaryRow) bool { return r.figure != nil && r.figure.HasTooFew() })

	// A single election counts, because it suggests hundreds in a day.
	before := s.electionsBefore
	after := s.electionsAfter
	hasHigherRate := float64(after.Events)*before.Seconds > float64(before.Events)*after.Seconds
	hasMoreElections := hasHigherRate && after.Events > before.Events
	const harm = " Each one delays requests and can slow down failover for 15 minutes."
	const remedy = " If short pauses of the hosts cause them, give all members of etcd-dv --dv-suspect-after=1s, " +
		"which also makes some outages longer, and measure into a new file."

	switch {
	case s.elections.change == measure.Worse:
		return "Do not switch with these settings.", s.after + " has more elections without a fault." + harm + remedy
	case s.outage.change == measure.Worse:
		return "Do not switch.", s.after + " takes longer to recover from a failure of the leader."
	case hasMoreElections:
		return "Do not switch yet.", s.after + " had more elections without a fault, but too few to exclude chance." +
			harm + " Measure both systems again, into the same files." + remedy
	case s.outage.change == measure.NotMeasured || s.elections.change == measure.NotMeasured:
		return "Cannot tell yet.", "Save the results of bench failover in both files."
	case s.costs[0].change == measure.NotMeasured:
		return "Cannot tell yet.", "Save the results of bench cost, with the row puts-light, in both files."
	case len(s.comparison.Unmatched()) > 0:
		return "Cannot tell yet.", "One file lacks rows, as after an interrupted run. Measure them too, into that file."
	case hasTooFew:
		return "Cannot tell yet.", "A figure needs at least four measurements of each system. " +
			"Measure both again, into the same files, to add more."
	case !hasGains && hasLosses:
		return "Do not switch.", s.after + " is worse in some figures, and better in none of the five."
	case !hasGains:
		return "No reason to switch was found.", "More measurements can resolve smaller differences."
	case hasLosses:
		return "Switch, if you can afford what is worse.", s.describeGain()
	}
	return "Switch.", s.describeGain() + " No figure was found to be worse."
}

func (s *Summary) describeGain() string {
	if s.outage.change != measure.Better {
		return s.after + " is better in some figures, but was not found to recover faster."
	}
	return fmt.Sprintf("After the fault with the smallest gain, writes stop for %s instead of %s.",
		s.outage.after, s.outage.before)
}

// Write prints the table, the conclusion, and what the measurements do not show.
func (s *Summary) Write(w io.Writer) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "\t%s\t%s\tverdict\tchange (95%% interval)\n", s.before, s.after)
	for _, row := range s.rows() {
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\n", row.name, row.before, row.after, row.change, row.difference)
	}

	if len(s.otherLosses) > 0 {
		fmt.Fprintln(t, "\nAlso worse:")
	}
	for _, row := range s.otherLosses {
		fmt.Fprintf(t, "  %s\t%s instead of %s\n", row.name, row.after, row.before)
	}

	before, after := s.comparison.Files()
	if before.Samples[0].System == existing.DV && after.Samples[0].System == existing.Stock {
		fmt.Fprintf(t, "\n%s\n", reversedNote)
	}

	answer, reasons := s.conclusion()
	fmt.Fprintf(t, "\n%s\n\n", wrapWords(answer+" "+reasons))

	notes := append([]string{notCovered}, s.comparison.Unmatched()...)
	fmt.Fprintln(t, wrapWords(strings.Join(notes, " ")))
	fmt.Fprintf(t, "Compared: %v and %v.\n", before, after)
	return t.Flush()
}

// Plot returns the table as an SVG plot.
func (s *Summary) Plot() []byte {
	var bars []measure.GainBar
	for _, row := range s.rows() {
		bar := measure.GainBar{Name: row.name, Text: row.before + " → " + row.after, Change: row.change}
		if row.figure != nil {
			bar.Gain = row.figure.Gain()
		}
		bars = append(bars, bar)
	}

	answer, _ := s.conclusion()
	title := fmt.Sprintf("From %s to %s: %s", s.before, s.after, answer)
	const note = "Bars show the factor between the medians, lines its interval, and a triangle the direction of a count."
	return measure.Gains(title, note, bars)
}

// twoDigits formats x with two significant digits, and without an exponent.
func twoDigits(x float64) string {
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(x, 'e', 1, 64), 64)
	decimals := max(0, 1-int(math.Floor(math.Log10(rounded))))
	return strconv.FormatFloat(rounded, 'f', decimals, 64)
}

// withUnit formats a positive value in the unit with which the name of its metric ends, or in a larger one.
func withUnit(m measure.Metric, x float64) string {
	switch {
	case strings.HasSuffix(m.Name, "_us"):
		return describeSeconds(x / 1e6)
	case strings.HasSuffix(m.Name, "_ms"):
		return describeSeconds(x / 1e3)
	}
	return twoDigits(x)
}

func describeSeconds(seconds float64) string {
	if seconds >= 1 {
		return twoDigits(seconds) + " s"
	}
	return twoDigits(seconds*1e3) + " ms"
}

func describeCount(c measure.Count) string {
	return fmt.Sprintf("%d in %s min", c.Events, twoDigits(c.Seconds/60))
}

// describeRatio returns a text such as "8% less (1% to 15% less)".
func describeRatio(r measure.Interval) string {
	median := sizeOf(r.Median) + " more"
	if r.Median < 1 {
		median = sizeOf(r.Median) + " less"
	}

	switch {
	case r.Hi < 1:
		return fmt.Sprintf("%s (%s to %s less)", median, sizeOf(r.Hi), sizeOf(r.Lo))
	case r.Lo > 1:
		return fmt.Sprintf("%s (%s to %s more)", median, sizeOf(r.Lo), sizeOf(r.Hi))
	}
	return fmt.Sprintf("%s (%s less to %s more)", median, sizeOf(r.Lo), sizeOf(r.Hi))
}

// sizeOf returns the distance of a ratio from 1 as a percentage, or as a factor if that is 2 or more.
func sizeOf(ratio float64) string {
	if factor := max(ratio, 1/ratio); factor >= 2 {
		return twoDigits(factor) + "×"
	}
	return fmt.Sprintf("%.0f%%", 100*math.Abs(ratio-1))
}

// wrapWords breaks text into lines of at most summaryColumns bytes.
func wrapWords(text string) string {
	var lines []string
	for word := range strings.FieldsSeq(text) {
		last := len(lines) - 1
		if last < 0 || len(lines[last])+1+len(word) > summaryColumns {
			lines = append(lines, word)
		} else {
			lines[last] += " " + word
		}
	}
	return strings.Join(lines, "\n")
}
