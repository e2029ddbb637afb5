package storm

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/measure"
)

// A Figure describes a custom plot of a run.
type Figure struct {
	// Metric is the plotted metric. By is the dimension whose values are compared.
	Metric, By string
	// Over is an optional second dimension. If it is set, the plot shows medians with confidence
	// intervals for each of its values. Otherwise the plot shows distributions.
	Over string
	// Where selects the cells to plot. Nil selects all cells.
	Where map[string]string
	// Logarithmic uses a logarithmic axis for the metric.
	Logarithmic bool
}

// Validate returns an error that lists all invalid fields of f.
func (f *Figure) Validate() error {
	var errs []error
	if metricIndex(f.Metric) < 0 {
		errs = append(errs, fmt.Errorf("metric %q: use any of %s", f.Metric, strings.Join(metricNames(), ", ")))
	}
	for _, d := range []string{f.By, f.Over} {
		if d != "" && dimensionIndex(d) < 0 {
			errs = append(errs, fmt.Errorf("dimension %q: use any of %s", d, strings.Join(dimensionNames(), ", ")))
		}
	}
	if f.By == "" || f.By == f.Over {
		errs = append(errs, fmt.Errorf("by %q, over %q: name two dimensions, or one to compare by", f.By, f.Over))
	}
	return errors.Join(errs...)
}

// ErrNothingToDraw is returned by Draw if no trial in the selected cells has the metric.
var ErrNothingToDraw = errors.New("no trial in the selected cells has this metric")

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

// values returns the distinct values of a dimension in matrix order.
func (s *Spec) values(dimension string) (all []string) {
	for i := range s.Cells {
		if v := s.Cells[i].Value(dimension); !slices.Contains(all, v) {
			all = append(all, v)
		}
	}
	return all
}
