package clusterbench

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/rig/measure"
)

// Names under which stock etcd and etcd-dv appear in results.
const (
	Stock = "stock"
	DV    = "dv"
	// Sidecar is the name that results use instead of DV when the system under test is stock etcd
	// with a "raftdv sidecar" process next to each member.
	Sidecar = "beside"
)

// bothSystems lists the names of the two servers that every benchmark compares, stock etcd and
// etcd-dv.
var bothSystems = []string{Stock, DV}

// A comparison collects the measurements of stock etcd and etcd-dv for one set of parameters.
type comparison struct {
	measure.Result
	metrics   []measure.Metric
	logf      func(format string, args ...any)
	dv, stock measure.System
}

func (p *Programs) comparison(bench, name string, metrics []measure.Metric, setting map[string]any) *comparison {
	ours := DV
	if p.Sidecar != "" {
		ours = Sidecar
	}
	return &comparison{
		Result: measure.Result{Bench: bench, Name: name, Setting: setting}, metrics: metrics, logf: p.logf,
		dv: measure.System{Name: ours}, stock: measure.System{Name: Stock},
	}
}

func (c *comparison) of(system string) *measure.System {
	if system == Stock {
		return &c.stock
	}
	return &c.dv
}

// add records one measurement.
func (c *comparison) add(system, fabrics string, n measure.Numbers) {
	of := c.of(system)
	of.Pairs = append(of.Pairs, n)
	if system == DV {
		c.Fabrics = fabrics
	}
	var all []string
	for _, m := range c.metrics {
		name := m.Name
		if m.Of != "" {
			name = m.Of
		}
		if x, ok := n[name]; ok && !slices.Contains(all, name+" "+measure.Format(x)) {
			all = append(all, name+" "+measure.Format(x))
		}
	}
	c.logf("%s: %s %d: %s", c.Name, of.Name, len(of.Pairs), strings.Join(all, ", "))
}

// verified records a measurement after checking that all acknowledged writes can be read back.
func (c *comparison) verified(ctx context.Context, s *system, n measure.Numbers) error {
	if err := s.verify(ctx); err != nil {
		return err
	}
	if n["writes"] == 0 {
		n["writes"] = float64(s.ledger.Writes())
	}
	c.add(s.name, s.fabricNames(), n)
	return nil
}

// results returns the measurements collected so far. It returns err unchanged, so that a benchmark
// that failed can still report partial results.
func (c *comparison) results(err error) ([]measure.Result, error) {
	if len(c.dv.Pairs)+len(c.stock.Pairs) == 0 {
		return nil, err
	}
	c.Compare(c.metrics, &c.dv, &c.stock)
	return []measure.Result{c.Result}, err
}

// run returns the progress and result callbacks that all benchmarks use.
func (p *Programs) run(report func(measure.Result)) measure.Run {
	return measure.Run{Progress: p.logf, Report: report}
}

// selectByName returns the elements of all that have the given names, or every element if names is
// empty. It returns one error for each unknown name.
func selectByName[S fmt.Stringer](all []S, names []string) (picked []S, errs []error) {
	if len(names) == 0 {
		return all, nil
	}
	var known []string
	for _, s := range all {
		known = append(known, s.String())
		if slices.Contains(names, s.String()) {
			picked = append(picked, s)
		}
	}
	for _, name := range names {
		if !slices.Contains(known, name) {
			errs = append(errs, fmt.Errorf("%q is unknown: use any of %s", name, strings.Join(known, ", ")))
		}
	}
	return picked, errs
}
