package storm

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/rig/measure"
)

const (
	// maxFacets bounds the combinations of values for which a figure has panels.
	maxFacets = 36
	// roundBound is the number of rounds that plots mark.
	roundBound = 3
)

// A Figure describes a plot of a run. Every swept dimension is either By, Over, fixed by Where, or has a
// panel for each of its values, so that each point stands for one cell and side.
type Figure struct {
	// Title replaces the name of the scenario, unless it is empty.
	Title string
	// Metrics lists what is plotted, as METRIC.STATISTIC. A metric alone stands for its median.
	Metrics []string
	// By is the dimension whose values are the series. The default is the transport if that is swept. Each value
	// needs a color of its own, except in a distribution, whose curves also differ in their dashes.
	By string
	// Over is the dimension of the horizontal axis. The default is the one with the most values.
	Over string
	// Where selects the cells; see Spec.ParseWhere.
	Where map[string]string
	// Logarithmic gives a logarithmic axis to each metric whose values are all positive.
	Logarithmic bool
	// Distribution plots the distribution of one metric instead. By must then be the only swept dimension.
	Distribution bool
}

// ErrNothingToDraw is returned by Draw if none of the selected results includes the metric.
var ErrNothingToDraw = errors.New("nothing to plot: none of the selected results includes this metric")

func splitStatistic(text string) (metric, stat string) {
	metric, stat, _ = strings.Cut(text, ".")
	return metric, cmp.Or(stat, "p50")
}

// validate returns an error that lists all invalid fields of f.
func (f *Figure) validate(s *Spec) error {
	var errs []error
	for _, text := range f.Metrics {
		errs = append(errs, checkStatistic(splitStatistic(text)))
	}
	for _, name := range []string{f.By, f.Over} {
		if name != "" && indexOf(s.dimensions, name) < 0 {
			errs = append(errs, s.unknownDimension(name))
		}
	}

	if f.By != "" && f.By == f.Over {
		errs = append(errs, fmt.Errorf("cannot plot by %s over %s: use two dimensions that differ", f.By, f.Over))
	}
	if f.By != "" && !f.hasColours(s, f.By) {
		errs = append(errs, fmt.Errorf("cannot plot by %s, which has more values than the %d colors: plot over it",
			f.By, measure.Colours))
	}
	if f.Distribution && (len(f.Metrics) != 1 || f.Over != "") {
		errs = append(errs, errors.New("a distribution has its metric on the horizontal axis: "+
			"name one metric, and no dimension to plot over"))
	}
	return errors.Join(errs...)
}

// hasColours reports whether the series of a dimension could be told apart.
func (f *Figure) hasColours(s *Spec, dimension string) bool {
	return f.Distribution || len(s.values(dimension, f.Where)) == 1 || len(s.values(dimension, nil)) <= measure.Colours
}

// chooseAxes fills in the defaults of By and Over, and returns the remaining swept dimensions.
func (f *Figure) chooseAxes(s *Spec) (facets []string) {
	free := without(s.Swept(f.Where), f.By, f.Over)
	if f.By == "" && slices.Contains(free, "transport") {
		f.By = "transport"
		free = without(free, f.By)
	}

	slices.SortStableFunc(free, func(a, b string) int { return len(s.values(b, f.Where)) - len(s.values(a, f.Where)) })
	if f.Over == "" && !f.Distribution && len(free) > 0 {
		f.Over = free[0]
		free = free[1:]
	}
	if i := slices.IndexFunc(free, func(d string) bool { return f.hasColours(s, d) }); f.By == "" && i >= 0 {
		f.By = free[i]
		free = without(free, f.By)
	}

	f.By = cmp.Or(f.By, "transport")
	f.Over = cmp.Or(f.Over, f.By)
	return free
}

// Draw renders a figure as SVG.
func (sum *Summary) Draw(f Figure) ([]byte, error) {
	d, err := sum.arrange(f)
	switch {
	case err != nil:
		return nil, err
	case !f.Distribution:
		return d.grid().SVG(), nil
	case len(d.facets) > 0:
		return nil, fmt.Errorf("a distribution would combine the values of %s: select one of each with --where",
			strings.Join(d.facets, " and "))
	}
	return d.distributions(), nil
}

// arrange finds the places of the cells in a figure.
func (sum *Summary) arrange(f Figure) (*drawing, error) {
	if err := f.validate(sum.Spec); err != nil {
		return nil, err
	}

	facets := f.chooseAxes(sum.Spec)
	d := &drawing{Figure: f, sum: sum, facets: facets}
	d.collect()
	if len(d.series) == 0 {
		return nil, ErrNothingToDraw
	}
	return d, nil
}

// A series is a value of Figure.By on one side.
type series struct {
	value string
	side  Side
}

// A place is the position of a cell in a figure.
type place struct{ facet, by, over string }

// A drawing is a Figure that is being rendered.
type drawing struct {
	Figure
	sum    *Summary
	facets []string // the dimensions that distinguish panels

	// These fields describe the selected cells that have data.
	series []series
	titles []string // the combinations of values of the facets
	cells  map[place]int
}

func (d *drawing) collect() {
	d.cells = map[place]int{}
	for i, side := range d.sum.measured() {
		c := &d.sum.Spec.Cells[i]
		hasData := slices.ContainsFunc(d.Metrics, func(text string) bool {
			metric, _ := splitStatistic(text)
			return len(d.sum.values(side, i, metric)) > 0
		})
		if !hasData || !c.Matches(d.Where) {
			continue
		}

		at := place{facet: c.describe(d.facets), by: c.Value(d.By), over: c.Value(d.Over)}
		d.cells[at] = i
		d.titles = appendNew(d.titles, at.facet)
		d.series = appendNew(d.series, series{value: at.by, side: side})
	}
}

func appendNew[T comparable](all []T, x T) []T {
	if slices.Contains(all, x) {
		return all
	}
	return append(all, x)
}

func (d *drawing) label(dimension, value string) string {
	return labelOf(d.sum.Spec.dimensions, dimension, value)
}

// title names the scenario and the selected values.
func (d *drawing) title() string {
	words := []string{cmp.Or(d.Title, d.sum.Spec.Name)}
	for _, name := range slices.Sorted(maps.Keys(d.Where)) {
		words = append(words, name+"="+d.label(name, d.Where[name]))
	}

	// A plot can be shown without its report, so it says itself that trials are missing.
	for _, totals := range d.sum.Sides {
		var trials, planned uint64
		for _, cell := range d.sum.Spec.SelectedCells(Selection{Where: d.Where}) {
			trials += uint64(len(d.sum.results[totals.Side][cell]))
			planned += d.sum.Spec.Seeds
		}
		if trials > 0 && trials < planned {
			words = append(words, fmt.Sprintf("%d of %d %v trials", trials, planned, totals.Side))
		}
	}
	return strings.Join(words, ", ")
}

func (d *drawing) legend(s series) measure.Legend {
	name := fmt.Sprintf("%s, %v", d.label(d.By, s.value), s.side)
	if d.By != "transport" && !d.Distribution {
		name = d.By + "=" + name
	}

	colour := slices.Index(d.sum.Spec.values(d.By, nil), s.value)
	return measure.Legend{Name: name, Colour: colour, Hollow: s.side == Real}
}

func (d *drawing) axis(metric, label string) measure.Axis {
	a := measure.Axis{Label: label, Logarithmic: d.Logarithmic}
	if unit := metrics[metricIndex(metric)].unit; !strings.Contains(metric, unit) && !strings.HasSuffix(label, ".count") {
		a.Label += " (" + unit + ")"
	}
	if metric == "rounds" {
		a.Whole = true
		a.Mark = roundBound
		a.MarkText = "three"
	}
	return a
}

func (d *drawing) distributions() []byte {
	metric, _ := splitStatistic(d.Metrics[0])

	var curves []measure.Curve
	for _, s := range d.series {
		l := d.legend(s)
		cell := d.cells[place{by: s.value, over: s.value}]
		values := d.sum.values(s.side, cell, metric)
		if never := len(values) - len(values.Finite()); never > 0 {
			l.Name += fmt.Sprintf(", %d ∞", never)
		}
		curves = append(curves, measure.Curve{Name: l.Name, Colour: l.Colour, Values: values})
	}

	title := fmt.Sprintf("%s: %s by %s", d.title(), metric, d.By)
	return measure.Distributions(title, d.axis(metric, metric), curves)
}

func (d *drawing) grid() *measure.Grid {
	g := &measure.Grid{
		Title: d.title(),
		Note: "Each point is one cell, and the horizontal axis is not to scale. " +
			"Vertical bars are the 95% intervals of medians, or the range of fewer than six trials.",
		XLabel: d.Over,
	}
	ticks, numeric := sortByMagnitude(d.sum.Spec.values(d.Over, d.Where))
	g.Connected = numeric
	for _, tick := range ticks {
		g.Ticks = append(g.Ticks, d.label(d.Over, tick))
	}
	for _, s := range d.series {
		g.Legend = append(g.Legend, d.legend(s))
	}

	if len(d.Metrics) > 1 {
		g.Columns = len(d.Metrics)
	}
	if len(d.titles) > maxFacets {
		g.Title += fmt.Sprintf(" (only %d of %d combinations: select others with --where)", maxFacets, len(d.titles))
		d.titles = d.titles[:maxFacets]
	}

	for _, title := range d.titles {
		for _, statistic := range d.Metrics {
			g.Panels = append(g.Panels, d.panel(title, statistic, ticks))
		}
	}
	if slices.ContainsFunc(g.Panels, reachesInfinity) {
		g.Note += " " + neverNote
	}
	return g
}

func reachesInfinity(p measure.Panel) bool {
	return slices.ContainsFunc(slices.Concat(p.Points...), func(i measure.Interval) bool { return math.IsInf(i.Hi, 0) })
}

func (d *drawing) panel(title, statistic string, ticks []string) measure.Panel {
	metric, stat := splitStatistic(statistic)
	p := measure.Panel{Title: title, Y: d.axis(metric, metric+"."+stat)}

	for _, s := range d.series {
		var points []measure.Interval
		for _, tick := range ticks {
			var values measure.Values
			if cell, ok := d.cells[place{facet: title, by: s.value, over: tick}]; ok {
				values = d.sum.values(s.side, cell, metric)
			}
			points = append(points, pointOf(values, stat))
		}
		p.Points = append(p.Points, points)
	}
	return p
}

// pointOf returns a statistic of the values. Only the median has an interval.
func pointOf(values measure.Values, stat string) measure.Interval {
	if stat == "p50" || len(values) == 0 {
		return values.Median()
	}

	x := values.Stat(stat)
	return measure.Interval{Median: x, Lo: x, Hi: x}
}

// sortByMagnitude sorts the numbers and durations among the values of a dimension, and puts them after the others,
// such as auto. It reports whether there are no others.
func sortByMagnitude(values []string) (_ []string, numeric bool) {
	key := func(value string) float64 {
		if x, ok := magnitude(value); ok {
			return x
		}
		return math.Inf(-1)
	}

	slices.SortStableFunc(values, func(a, b string) int { return cmp.Compare(key(a), key(b)) })
	return values, !math.IsInf(key(values[0]), -1)
}
