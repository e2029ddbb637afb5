package clusterbench

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/raftdv/dv/integration/rig/measure"
)

// A comparison collects the measurements of one case. It is safe for concurrent use.
type comparison struct {
	benchCase
	bench *benchmark

	mu      sync.Mutex
	numbers map[string][]measure.Numbers // by system
	fabrics map[string]string            // by system, as of its latest measurement
}

func (b *benchmark) newComparison(c benchCase) *comparison {
	return &comparison{
		benchCase: c,
		bench:     b,
		numbers:   map[string][]measure.Numbers{},
		fabrics:   map[string]string{},
	}
}

// record adds a measurement of a running cluster.
func (c *comparison) record(s *system, n measure.Numbers) {
	c.add(s.name, s.fabricNames(), n)
}

// add adds a measurement of the named system, and logs it.
func (c *comparison) add(system, fabrics string, n measure.Numbers) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.numbers[system] = append(c.numbers[system], n)
	c.fabrics[system] = fabrics
	c.bench.logf("%s: %s %d: %s", c.name, c.label(system), len(c.numbers[system]), describeNumbers(c.bench.metrics, n))
}

// label returns the name under which a system appears in results.
func (c *comparison) label(system string) string {
	if system == DV && c.bench.Sidecar != "" {
		return withSidecars
	}
	return system
}

// describeNumbers formats a measurement, with its values in the order of the metrics.
func describeNumbers(metrics []measure.Metric, n measure.Numbers) string {
	var values []string
	for _, m := range metrics {
		name := cmp.Or(m.Of, m.Name)
		x, ok := n[name]
		if !ok {
			continue
		}

		// Several metrics can be statistics of the same value.
		value := name + " " + measure.Format(x)
		if !slices.Contains(values, value) {
			values = append(values, value)
		}
	}
	return strings.Join(values, ", ")
}

// results compares each of the plan's other systems with each of its baselines. It returns nil if
// nothing has been measured.
func (c *comparison) results(p plan) (results []measure.Result) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.numbers) == 0 {
		return nil
	}

	baselines := p.baselineNames()
	for _, system := range p.systemNames() {
		if slices.Contains(baselines, system) {
			continue
		}

		for i, baseline := range baselines {
			r := c.result(system, baseline)
			if i > 0 {
				r.Name += ", against " + baseline
			}
			results = append(results, r)
		}
	}
	return results
}

// result compares a system with a baseline. The caller must hold c.mu.
func (c *comparison) result(system, baseline string) measure.Result {
	r := measure.Result{
		Bench:   c.bench.name,
		Name:    c.name,
		Setting: maps.Clone(c.setting),
		Fabrics: c.fabrics[system],
	}
	ours := &measure.System{Name: c.label(system), Pairs: c.numbers[system]}
	base := &measure.System{Name: baseline, Pairs: c.numbers[baseline]}
	r.Compare(c.bench.metrics, ours, base)
	return r
}
