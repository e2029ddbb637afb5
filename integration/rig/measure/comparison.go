package measure

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"reflect"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/aclements/go-moremath/stats"
)

// A Comparison holds the samples of two files that were recorded at different times.
type Comparison struct {
	before, after SampleFile
	rows          []comparedRow
}

// A SampleFile is the result of [ReadSamples] for a path.
type SampleFile struct {
	Path    string
	Samples []Sample
}

// A comparedRow is a row that both files have.
type comparedRow struct{ before, after *Sample }

// CompareFiles reads two files of samples. It fails if one is empty, if they are equal or have no row in common, or if
// a row was measured with different settings.
func CompareFiles(beforePath, afterPath string) (*Comparison, error) {
	before, beforeErr := ReadSamples(beforePath)
	after, afterErr := ReadSamples(afterPath)
	if err := errors.Join(beforeErr, afterErr); err != nil {
		return nil, err
	}

	const empty = "%s holds no results: run the benchmarks to their end with --save"
	switch {
	case len(before) == 0:
		return nil, fmt.Errorf(empty, beforePath)
	case len(after) == 0:
		return nil, fmt.Errorf(empty, afterPath)
	case reflect.DeepEqual(before, after):
		return nil, fmt.Errorf("%s and %s hold the same measurements: pass one file of each system", beforePath, afterPath)
	}

	c := &Comparison{
		before: SampleFile{Path: beforePath, Samples: before},
		after:  SampleFile{Path: afterPath, Samples: after},
	}
	for _, first := range before {
		second := sampleNamed(after, first.Name)
		if second == nil {
			continue
		}
		if first.Setting != second.Setting {
			return nil, fmt.Errorf("%s has %q in %s, but %q in %s: measure both with the same flags",
				first.Name, first.Setting, beforePath, second.Setting, afterPath)
		}
		c.rows = append(c.rows, comparedRow{before: &first, after: second})
	}

	if len(c.rows) == 0 {
		return nil, fmt.Errorf("%s and %s have no row in common: save the same benchmark in both", beforePath, afterPath)
	}
	return c, nil
}

// Files returns the two files.
func (c *Comparison) Files() (before, after SampleFile) { return c.before, c.after }

// A Figure is one metric of a row in both files.
type Figure struct {
	Row    string
	Metric Metric
	// Before and After are the measured values. Neither is empty.
	Before, After Values
	// Ratio is the median of After divided by that of Before.
	Ratio Interval
}

// Figures returns the metrics that have a ratio, in the order of the first file.
func (c *Comparison) Figures() []Figure {
	var figures []Figure
	for _, row := range c.rows {
		for _, m := range row.before.Metrics {
			if f, ok := row.figure(m); ok {
				figures = append(figures, f)
			}
		}
	}
	return figures
}

// WriteDetails prints a table with a line for each metric.
func (c *Comparison) WriteDetails(w io.Writer) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "\t\tbefore\tafter\tafter ÷ before\t")

	for _, row := range c.rows {
		fmt.Fprintf(t, "%s\tmeasurements\t%d\t%d\t\t\n",
			row.before.Name, len(row.before.Measurements), len(row.after.Measurements))
		for _, m := range row.before.Metrics {
			row.write(t, m)
		}
	}

	fmt.Fprintf(t, "\n%s\n", IntervalNote)
	return t.Flush()
}

// Unmatched returns a sentence for each row that only one of the files has.
func (c *Comparison) Unmatched() []string {
	return slices.Concat(c.before.unmatched(c.after), c.after.unmatched(c.before))
}

// Total returns the sum of the named value over all measurements of all rows.
func (f SampleFile) Total(name string) float64 {
	total := 0.0
	for _, s := range f.Samples {
		total += s.values(Metric{Name: name}).Stat("sum")
	}
	return total
}

// String returns the file's name and the systems that it describes.
func (f SampleFile) String() string {
	var systems []string
	for _, s := range f.Samples {
		systems = append(systems, s.System+" "+s.Details)
	}
	slices.Sort(systems)
	return fmt.Sprintf("%s (%s)", f.Path, strings.Join(slices.Compact(systems), "; "))
}

func (f SampleFile) unmatched(other SampleFile) []string {
	var notes []string
	for _, s := range f.Samples {
		if sampleNamed(other.Samples, s.Name) == nil {
			notes = append(notes, fmt.Sprintf("Only %s has %s.", f.Path, s.Name))
		}
	}
	return notes
}

func (r comparedRow) write(w io.Writer, m Metric) {
	before := r.before.figure(m)
	after := r.after.figure(m)
	if before == "" && after == "" {
		return
	}

	fmt.Fprintf(w, "\t%s\t%s\t%s\t", m.Name, cmp.Or(before, "–"), cmp.Or(after, "–"))
	if f, ok := r.figure(m); ok {
		fmt.Fprintf(w, "%v\t%s\n", f.Ratio, f.Change())
	} else {
		fmt.Fprintln(w, "\t")
	}
}

// figure returns false if the metric has no ratio.
func (r comparedRow) figure(m Metric) (Figure, bool) {
	isPositive := func(v Values) bool { return len(v) > 0 && slices.Min(v) > 0 }

	before := r.before.values(m)
	after := r.after.values(m)
	if m.Title == "" || !isPositive(before) || !isPositive(after) {
		return Figure{}, false
	}
	return Figure{Row: r.before.Name, Metric: m, Before: before, After: after, Ratio: unpairedRatio(after, before)}, true
}

// A Change says how the second of two systems differs from the first.
type Change string

// A change is resolved only if it is significant at a confidence of 95%.
const (
	Better     Change = "better"
	Worse      Change = "worse"
	Unresolved Change = "not resolved"
)

// NotMeasured takes the place of a change if one of the files lacks the figure.
const NotMeasured Change = "not measured"

// HasTooFew reports whether the measurements are too few to resolve any change, however large.
func (f Figure) HasTooFew() bool { return f.Ratio.Confidence < wantedConfidence }

// Change judges the figure by its interval.
func (f Figure) Change() Change {
	if f.Ratio.Contains(1) || f.HasTooFew() {
		return Unresolved
	}
	if f.Gain().Median > 1 {
		return Better
	}
	return Worse
}

// Gain returns the ratio or its inverse, so that more than 1 is an improvement.
func (f Figure) Gain() Interval {
	r := f.Ratio
	if !f.Metric.Less {
		return r
	}
	return Interval{Median: 1 / r.Median, Lo: 1 / r.Hi, Hi: 1 / r.Lo, Confidence: r.Confidence}
}

// A Count is a number of unwanted events, and the time in which they were counted.
type Count struct {
	Events  int
	Seconds float64
}

// ChangeOfRate compares the rates of independent events. If the rates are equal, each event falls into a period in
// proportion to its length, so this is a two-sided binomial test. Both periods must be longer than zero.
func ChangeOfRate(before, after Count) Change {
	const tail = (1 - wantedConfidence) / 2
	events := before.Events + after.Events
	shareAfter := after.Seconds / (before.Seconds + after.Seconds)

	switch {
	case binomialCDF(before.Events, events, 1-shareAfter) < tail:
		return Worse
	case binomialCDF(after.Events, events, shareAfter) < tail:
		return Better
	}
	return Unresolved
}

// binomialCDF returns the probability of at most k successes in n trials.
func binomialCDF(k, n int, p float64) float64 {
	const maxExact = 10_000 // The exact sum does not converge for much larger n.
	d := stats.BinomialDist{N: n, P: p}
	if n > maxExact {
		return d.NormalApprox().CDF(float64(k) + 0.5)
	}
	return d.CDF(float64(k))
}

// unpairedRatio returns the ratio of the medians of two independent samples of positive values. Its interval holds
// the factors that the Mann-Whitney test does not reject (Hollander and Wolfe, Nonparametric Statistical Methods,
// section 4.3). Samples that are too small for that get the widest interval, with the confidence that it has.
func unpairedRatio(a, b Values) Interval {
	var ratios Values
	for _, x := range a {
		for _, y := range b {
			ratios = append(ratios, x/y)
		}
	}
	slices.Sort(ratios)

	// The critical value comes from the normal approximation, with a continuity correction.
	const z = 1.96 // for wantedConfidence
	pairs := float64(len(ratios))
	deviation := math.Sqrt(pairs * float64(len(a)+len(b)+1) / 12)
	rejected := max(0, int(pairs/2-z*deviation-0.5))

	// The widest interval misses only in the two orders of the values that separate the samples.
	orders := 1.0
	for i := 1; i <= len(a); i++ {
		orders *= float64(len(b)+i) / float64(i)
	}

	median := a.Stat("p50") / b.Stat("p50")
	return Interval{
		Median:     median,
		Lo:         min(median, ratios[rejected]),
		Hi:         max(median, ratios[len(ratios)-1-rejected]),
		Confidence: min(wantedConfidence, 1-2/orders),
	}
}
