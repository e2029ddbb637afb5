package measure

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"text/tabwriter"
)

// A Comparison holds the samples of two files that were recorded at different times.
type Comparison struct {
	before, after sampleFile
	rows          []comparedRow
}

type sampleFile struct {
	path    string
	samples []Sample
}

// A comparedRow is a row that both files have.
type comparedRow struct{ before, after *Sample }

// CompareFiles reads two files of samples. It fails if they have no row in common, or if a row was measured
// with different settings.
func CompareFiles(beforePath, afterPath string) (*Comparison, error) {
	before, beforeErr := ReadSamples(beforePath)
	after, afterErr := ReadSamples(afterPath)
	if err := errors.Join(beforeErr, afterErr); err != nil {
		return nil, err
	}

	c := &Comparison{
		before: sampleFile{path: beforePath, samples: before},
		after:  sampleFile{path: afterPath, samples: after},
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

// Write prints the comparison as a table, with a line for each metric.
func (c *Comparison) Write(w io.Writer) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "before: %v\nafter:  %v\n\n", c.before, c.after)
	fmt.Fprintln(t, "\t\tbefore\tafter\tafter ÷ before\t")

	for _, row := range c.rows {
		fmt.Fprintf(t, "%s\tmeasurements\t%d\t%d\t\t\n",
			row.before.Name, len(row.before.Measurements), len(row.after.Measurements))
		for _, m := range row.before.Metrics {
			row.write(t, m)
		}
	}

	fmt.Fprintf(t, "\n%s They do not cover what has changed on the hosts between the runs.\n", IntervalNote)
	c.before.noteUnmatched(t, c.after)
	c.after.noteUnmatched(t, c.before)
	return t.Flush()
}

// Plot returns an SVG plot of all ratios.
func (c *Comparison) Plot() []byte {
	var groups []BarGroup
	for _, row := range c.rows {
		group := BarGroup{Name: row.before.Name}
		for _, m := range row.before.Metrics {
			if ratio, ok := row.ratio(m); ok {
				colour := changeColours[changeOf(m, ratio)]
				group.Bars = append(group.Bars, Bar{Name: m.Name, Colour: colour, Interval: ratio})
			}
		}
		groups = append(groups, group)
	}

	title := fmt.Sprintf("%v ÷ %v", c.after, c.before)
	axis := Axis{Label: "ratio of the medians, with its confidence interval", Mark: 1, MarkText: "equal"}
	return Bars(title, "Blue is better, orange is worse, and gray is no detected difference.", axis, groups)
}

// String returns the file's name and the systems that it describes.
func (f sampleFile) String() string {
	var systems []string
	for _, s := range f.samples {
		systems = append(systems, s.System+" "+s.Details)
	}
	slices.Sort(systems)
	return fmt.Sprintf("%s (%s)", f.path, strings.Join(slices.Compact(systems), "; "))
}

func (f sampleFile) noteUnmatched(w io.Writer, other sampleFile) {
	for _, s := range f.samples {
		if sampleNamed(other.samples, s.Name) == nil {
			fmt.Fprintf(w, "Only %s has %s.\n", f.path, s.Name)
		}
	}
}

func (r comparedRow) write(w io.Writer, m Metric) {
	before := r.before.figure(m)
	after := r.after.figure(m)
	if before == "" && after == "" {
		return
	}

	fmt.Fprintf(w, "\t%s\t%s\t%s\t", m.Name, cmp.Or(before, "–"), cmp.Or(after, "–"))
	if ratio, ok := r.ratio(m); ok {
		fmt.Fprintf(w, "%v\t%s\n", ratio, changeOf(m, ratio))
	} else {
		fmt.Fprintln(w, "\t")
	}
}

// ratio returns false if the metric has no ratio.
func (r comparedRow) ratio(m Metric) (Interval, bool) {
	isPositive := func(v Values) bool { return len(v) > 0 && slices.Min(v) > 0 }

	before := r.before.values(m)
	after := r.after.values(m)
	if m.Title == "" || !isPositive(before) || !isPositive(after) {
		return Interval{}, false
	}
	return unpairedRatio(after, before), true
}

// A change is the meaning of a ratio.
type change string

const (
	undetected change = ""
	better     change = "better"
	worse      change = "worse"
)

// changeColours holds indexes into the palette of plotStyle.
var changeColours = map[change]int{better: 0, worse: 1, undetected: 6}

func changeOf(m Metric, ratio Interval) change {
	if ratio.Contains(1) || ratio.Confidence < wantedConfidence {
		return undetected
	}
	if decreased := ratio.Median < 1; decreased == m.Less {
		return better
	}
	return worse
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
