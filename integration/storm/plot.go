package storm

import (
	"slices"

	"github.com/raftdv/dv/integration/rig/measure"
)

// A Plot is a rendered plot of an experiment's results, with its file name.
type Plot struct {
	File, Title string
	SVG         []byte
}

// axis returns the plot axis for a metric. For a time metric, the label states whether the time is
// simulated.
func (s *Spec) axis(metric int) measure.Axis {
	unit := metrics[metric].unit
	return measure.Axis{Label: s.unit(metric), Whole: slices.Contains([]string{"rounds", "campaigns", "elections", "terms"}, unit)}
}

// curves returns one distribution of a metric for each of the given values of the parameter by.
// Values without data are skipped.
func (sum *Summary) curves(metric int, by string, values []string, where map[string]string) (all []measure.Curve) {
	for i, v := range values {
		s, _ := sum.of(metric, func(c *Cell) bool { return c.Matches(where) && c.Value(by) == v })
		if len(s) > 0 {
			all = append(all, measure.Curve{Name: v, Colour: i, Values: s})
		}
	}
	return all
}

// groups returns the medians of a metric for a bar chart. The parameter named in "over" selects the
// group, and the one named in "by" selects the bar within it.
func (sum *Summary) groups(metric int, by string, values []string, over string, groups []string, where map[string]string) (all []measure.BarGroup) {
	for _, name := range groups {
		g := measure.BarGroup{Name: name}
		for i, v := range values {
			s, _ := sum.of(metric, func(c *Cell) bool { return c.Matches(where) && c.Value(by) == v && c.Value(over) == name })
			if len(s) > 0 {
				g.Bars = append(g.Bars, measure.Bar{Name: v, Colour: i, Interval: s.Median()})
			}
		}
		if len(g.Bars) > 0 {
			all = append(all, g)
		}
	}
	return all
}

// Plots renders the standard plots of a report.
func (sum *Summary) Plots() (all []Plot) {
	for _, p := range []struct {
		file, title, metric string
		logarithmic         bool
		markText            string
	}{
		{"rounds", "Rounds of the worst election of each trial", "rounds", false, "three"},
		{"time-to-leader", "From the fault to the next leader", "time_to_leader", true, ""},
		{"unavailable", "Longest time without an acknowledged write", "unavailable", true, ""},
	} {
		m := metricIndex(p.metric)
		x := sum.Spec.axis(m)
		x.Logarithmic, x.Mark, x.MarkText = p.logarithmic, 3, p.markText
		if curves := sum.curves(m, "transport", TransportNames(), nil); len(curves) > 0 {
			all = append(all, Plot{p.file + ".svg", p.title, measure.Distributions(p.title, x, curves)})
		}
	}
	m := metricIndex("unavailable")
	if groups := sum.groups(m, "transport", TransportNames(), "fault", FaultNames(), nil); len(groups) > 0 {
		const title = "Longest time without a write by fault: median, 95% interval"
		all = append(all, Plot{"faults.svg", title, measure.Bars(title, "", sum.Spec.axis(m), groups)})
	}
	return all
}
