package clusterbench

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/task"
)

// A benchmark is what a preset describes: which clusters to start, and what to measure on them.
type benchmark struct {
	Programs
	name     string // of the command
	metrics  []measure.Metric
	estimate time.Duration // approximate running time, or 0 if unknown
	plans    []plan

	recorded *resultsFile // set by resume
}

// A plan is the part of a benchmark that uses one kind of cluster.
type plan struct {
	name    string // The default is the name of the first case.
	cluster clusterSpec
	systems []string // The default is bothSystems.
	// baselines lists the systems with which the others are compared. The default is Stock.
	baselines []string
	// rounds is the number of clusters of each system. All cases are measured on each of them.
	rounds   int
	schedule schedule
	cases    []benchCase
}

func (p plan) String() string {
	if p.name == "" {
		return p.cases[0].name
	}
	return p.name
}

func (p plan) systemNames() []string {
	if p.systems == nil {
		return bothSystems
	}
	return p.systems
}

func (p plan) baselineNames() []string {
	if p.baselines == nil {
		return []string{Stock}
	}
	return p.baselines
}

// A schedule says how the clusters of a round share the machine.
type schedule int

const (
	// oneAtATime stops a cluster before it starts the next. The order alternates between rounds.
	oneAtATime schedule = iota
	// sideBySide starts all clusters, and passes them to each measurement together.
	sideBySide
	// concurrently starts and measures each cluster in a goroutine of its own.
	concurrently
)

func sideBySideIf(together bool) schedule {
	if together {
		return sideBySide
	}
	return oneAtATime
}

// A benchCase is one comparison of the systems, which yields a measure.Result.
type benchCase struct {
	name    string
	setting map[string]any
	measure measurement
}

func (c benchCase) String() string { return c.name }

// A measurement measures the clusters of a round, and records the numbers.
type measurement func(context.Context, round) error

// A round is a set of clusters that run at the same time.
type round struct {
	number  int // counts from 0
	systems []*system
	record  func(*system, measure.Numbers)
}

// pids returns the process IDs of the members of all clusters.
func (r round) pids() (pids []int) {
	for _, s := range r.systems {
		for _, m := range s.cluster.Members() {
			pids = append(pids, m.Pid())
		}
	}
	return pids
}

// inTurns returns a measurement that calls f for the clusters alternately, the given number of times
// for each, and records every outcome.
func inTurns(turns int, f func(context.Context, *system) (measure.Numbers, error)) measurement {
	return func(ctx context.Context, r round) error {
		return measure.InTurn(turns, r.systems, func(_ int, s *system) error {
			return r.take(ctx, s, f)
		})
	}
}

// inTurnsMedian is like inTurns, but records only the medians of each cluster's outcomes.
func inTurnsMedian(turns int, f func(context.Context, *system) (measure.Numbers, error)) measurement {
	return func(ctx context.Context, r round) error {
		outcomes := map[*system][]measure.Numbers{}
		err := measure.InTurn(turns, r.systems, func(_ int, s *system) error {
			n, err := f(ctx, s)
			outcomes[s] = append(outcomes[s], n)
			return err
		})
		if err != nil {
			return err
		}

		for _, s := range r.systems {
			// The load may have changed the routes since startup.
			if fabrics := s.fabricsNow(ctx); fabrics != nil {
				s.fabrics = fabrics
			}
			r.record(s, measure.Medians(outcomes[s]))
		}
		return nil
	}
}

// once returns a measurement that calls f for each cluster, and records the outcome.
func once(f func(context.Context, *system) (measure.Numbers, error)) measurement {
	return func(ctx context.Context, r round) error {
		for _, s := range r.systems {
			if err := r.take(ctx, s, f); err != nil {
				return err
			}
		}
		return nil
	}
}

func (r round) take(ctx context.Context, s *system, f func(context.Context, *system) (measure.Numbers, error)) error {
	n, err := f(ctx, s)
	if err != nil {
		return err
	}
	r.record(s, n)
	return nil
}

// run runs the plans in order, and reports the results of each when it ends. A plan that fails
// reports what it has measured, and does not stop the others.
func (b *benchmark) run(ctx context.Context, report func(measure.Result)) error {
	run := measure.Run{Progress: b.logf, Estimate: b.estimate, Report: report}
	return measure.Each(ctx, run, b.plans, func(p plan) (results []measure.Result, err error) {
		var comparisons []*comparison
		for _, c := range p.cases {
			comparisons = append(comparisons, b.newComparison(c))
		}

		err = p.eachRound(func(number int, names []string) error {
			if b.recorded != nil {
				return b.resumeRound(ctx, p.cluster, number, names, comparisons[0])
			}
			return b.runRound(ctx, p.cluster, number, names, comparisons)
		})

		for _, c := range comparisons {
			results = append(results, c.results(p)...)
		}
		return results, err
	})
}

// eachRound calls f for every set of clusters that are started and measured together.
func (p plan) eachRound(f func(number int, names []string) error) error {
	names := p.systemNames()
	if p.schedule == oneAtATime {
		return measure.InTurn(p.rounds, names, func(number int, name string) error {
			return f(number, []string{name})
		})
	}

	return measure.InTurn(p.rounds, [][]string{names}, func(number int, names []string) error {
		if p.schedule == sideBySide {
			return f(number, names)
		}
		return task.Each(names, func(name string) error { return f(number, []string{name}) })
	})
}

// runRound measures all cases on a new cluster of each named system.
func (b *benchmark) runRound(
	ctx context.Context, spec clusterSpec, number int, names []string, comparisons []*comparison,
) error {
	return b.withClusters(ctx, spec, names, func(systems []*system) error {
		for _, c := range comparisons {
			if err := c.measure(ctx, round{number: number, systems: systems, record: c.record}); err != nil {
				return err
			}
		}
		return nil
	})
}

// runCases is like run for a single plan that has one round, with its clusters side by side. Each
// case is reported as soon as it ends, and a case that fails does not stop the others.
func (b *benchmark) runCases(ctx context.Context, p plan, report func(measure.Result)) error {
	names := p.systemNames()
	b.logf("starting the clusters %v: %v", names, p)

	// The errors of the cases are kept apart, so that the writes are read back in spite of them.
	var casesErr error
	err := b.withClusters(ctx, p.cluster, names, func(systems []*system) error {
		run := measure.Run{Progress: b.logf, Report: report}
		casesErr = measure.Each(ctx, run, p.cases, func(one benchCase) ([]measure.Result, error) {
			c := b.newComparison(one)
			if err := c.measure(ctx, round{systems: systems, record: c.record}); err != nil {
				return nil, err
			}
			return c.results(p), nil
		})
		return context.Cause(ctx)
	})

	if errors.Is(err, ErrUnavailable) {
		report(measure.Result{Name: p.String(), Skipped: err.Error(), Origin: measure.Here()})
		return nil
	}
	return errors.Join(casesErr, err)
}

// withClusters starts a cluster of each named system and calls use. If that succeeds, it reads all
// acknowledged writes back. It always removes the clusters.
func (p *Programs) withClusters(
	ctx context.Context, spec clusterSpec, names []string, use func([]*system) error,
) (err error) {
	var systems []*system
	defer func() {
		for _, s := range slices.Backward(systems) {
			err = errors.Join(err, s.close())
		}
	}()
	for _, name := range names {
		s, err := openSystem(ctx, name, *p, spec)
		if err != nil {
			return err
		}
		systems = append(systems, s)
	}

	if err := use(systems); err != nil {
		return err
	}

	for _, s := range systems {
		err = errors.Join(err, s.verify(ctx))
	}
	return err
}

// shareWork calls f for each index below n, from concurrent workers that are numbered from 0. A worker
// stops at its first error, and shareWork returns one of those errors.
func shareWork(workers, n int, f func(i, worker int) error) error {
	var begun atomic.Int64
	errs := task.Map(workers, func(worker int) error {
		for {
			i := int(begun.Add(1)) - 1
			if i >= n {
				return nil
			}
			if err := f(i, worker); err != nil {
				return err
			}
		}
	})
	return cmp.Or(errs...)
}
