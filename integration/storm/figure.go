package storm

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/rig/measure"
)

// A Figure describes a custom plot of an experiment's results.
type Figure struct {
	// Metric is the plotted metric. By names the experiment parameter whose values are compared,
	// such as "transport".
	Metric, By string
	// Over optionally names a second parameter. If it is set, the plot shows medians with
	// confidence intervals for each of its values. Otherwise the plot shows distributions.
	Over string
	// Where restricts the plot to results with these parameter values. Nil selects all results.
	Where map[string]string
	// Logarithmic uses a logarithmic axis for the metric.
	Logarithmic bool
}

// Validate returns an error that lists all invalid fields of f.
func (f *Figure) Validate() error {
	var errs []error
	if metricIndex(f.Metric) < 0 {
		errs = append(errs, fmt.Errorf("unknown metric %q: use any of %s", f.Metric, strings.Join(metricNames(), ", ")))
	}
	for _, d := range []string{f.By, f.Over} {
		if d != "" && dimensionIndex(d) < 0 {
			errs = append(errs, fmt.Errorf("unknown dimension %q: use any of %s", d, strings.Join(dimensionNames(), ", ")))
		}
	}
	if f.By == "" || f.By == f.Over {
		errs = append(errs, fmt.Errorf("cannot plot by %q over %q: specify one parameter to compare, or two dimensions that differ", f.By, f.Over))
	}
	return errors.Join(errs...)
}

// ErrNothingToDraw is returned by Draw if none of the selected results includes the metric.
var ErrNothingToDraw = errors.New("nothing to plot: none of the selected results includes this metric")

// Draw renders a figure as SVG.
func (sum *Summary) Draw(f Figure) ([]byte, error) {
	if err := f.Validate(); err != nil {
		return nil, err
	}
	m := metricIndex(f.Metric)
	title := fmt.Sprintf("%s by %s", f.Metric, f.By)
	if f.Over != "" {
		title = fmt.Sprintf("%s by %s, over %s: median, 95%% interval", f.Metric, f.By, f.Over)
	}
	x, by := sum.Spec.axis(m), sum.Spec.values(f.By)
	x.Logarithmic = f.Logarithmic
	if f.Over == "" {
		if curves := sum.curves(m, f.By, by, f.Where); len(curves) > 0 {
			return measure.Distributions(title, x, curves), nil
		}
		return nil, ErrNothingToDraw
	}
	if groups := sum.groups(m, f.By, by, f.Over, sum.Spec.values(f.Over), f.Where); len(groups) > 0 {
		return measure.Bars(title, "", x, groups), nil
	}
	return nil, ErrNothingToDraw
}

// values returns the distinct values of a parameter, in the order in which the specification lists
// them.
func (s *Spec) values(dimension string) (all []string) {
	for i := range s.Cells {
		if v := s.Cells[i].Value(dimension); !slices.Contains(all, v) {
			all = append(all, v)
		}
	}
	return all
}
