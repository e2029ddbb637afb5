package clusterbench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/task"
)

// These are the names of the values that every row of an existing cluster has.
const (
	calmElections = "elections_without_fault" // the growth of the term while no fault was injected
	calmSeconds   = "seconds_without_fault"   // how long that was
	spoiled       = "spoiled_by_election"     // 1 if the measurement has no other values
)

// calmMetrics ends the metrics of every row.
var calmMetrics = []measure.Metric{
	{Name: calmElections, Stat: "sum"},
	{Name: calmSeconds, Stat: "sum"},
	{Name: spoiled, Stat: "sum"},
}

// maxSpoiled bounds the measurements of a row that are repeated because an election has spoiled them.
const maxSpoiled = 10

// errDisturbed marks the error of a measurement that an election can explain.
var errDisturbed = errors.New("the measurement was disturbed")

// An ExistingBenchmark measures a cluster that the laboratory did not start. [ExistingCost] and
// [ExistingFailover] return one.
type ExistingBenchmark func(context.Context, *existingRun) error

// An existingRun holds the state of a running ExistingBenchmark.
type existingRun struct {
	cluster *existing.Cluster
	clients []*clientv3.Client // of each member
	ledger  *ledger.Ledger
	logf    func(format string, args ...any)
	report  func(measure.Sample) error

	calm        calmWatch
	failedTurns int
}

// A calmWatch counts the elections of a cluster, except between the injection of a fault and the recovery from it.
type calmWatch struct {
	term  uint64
	since time.Time

	// These are the totals since the last call of take.
	elections uint64
	watched   time.Duration
}

// resume begins a period without a fault.
func (w *calmWatch) resume(term uint64, now time.Time) {
	w.term = term
	w.since = now
}

// observe counts the time and the elections since the last call of observe or resume.
func (w *calmWatch) observe(term uint64, now time.Time) {
	w.elections += term - w.term
	w.watched += now.Sub(w.since)
	w.resume(term, now)
}

// take returns the totals and resets them.
func (w *calmWatch) take() measure.Numbers {
	n := measure.Numbers{calmElections: float64(w.elections), calmSeconds: w.watched.Seconds()}
	w.elections = 0
	w.watched = 0
	return n
}

// Run calls report for each row, once its acknowledged writes have been read back from all members. It stops
// at the first error, and when a database is too full. The caller must close c, which repairs all faults.
func (b ExistingBenchmark) Run(
	ctx context.Context, c *existing.Cluster, logf func(string, ...any), report func(measure.Sample) error,
) error {
	r := &existingRun{cluster: c, ledger: ledger.New(load.Prefix), logf: logf, report: report}
	for _, m := range c.Members {
		r.clients = append(r.clients, m.Client)
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop := task.Start(ctx, func(ctx context.Context) { cancel(c.AwaitFull(ctx)) })
	defer stop()

	first, err := c.AwaitStable(ctx, 0)
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	r.calm.resume(first.Term, time.Now())

	if err := b(ctx, r); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// awaitCalm is like [existing.Cluster.AwaitStable] at a time without a fault, and counts the elections until then.
func (r *existingRun) awaitCalm(ctx context.Context, d time.Duration) (existing.Leadership, error) {
	now, err := r.cluster.AwaitStable(ctx, d)
	if err != nil {
		return now, err
	}

	r.calm.observe(now.Term, time.Now())
	return now, nil
}

// row completes a sample with the results of calling one repeatedly, and reports it.
func (r *existingRun) row(ctx context.Context, s measure.Sample, times int, one func() (measure.Numbers, error)) error {
	if err := r.describe(ctx, &s); err != nil {
		return err
	}

	s.Metrics = slices.Concat(s.Metrics, calmMetrics)
	err := r.repeat(&s, times, func() (measure.Numbers, error) {
		n, err := one()
		if err != nil && !errors.Is(err, errDisturbed) {
			return nil, err
		}
		if _, unstable := r.awaitCalm(ctx, 0); unstable != nil {
			return nil, unstable
		}
		return n, err
	})
	if err != nil {
		return fmt.Errorf("%s: %w", s.Name, err)
	}

	ctx, cancel := context.WithTimeout(ctx, turnTimeout)
	defer cancel()
	for _, m := range r.cluster.Members {
		if err := r.ledger.Verify(ctx, m.Client); err != nil {
			return fmt.Errorf("%s: %s: %w", s.Name, m.Name, err)
		}
	}
	return r.report(s)
}

// repeat adds the given number of measurements to s, each with the elections that r.calm has counted for it. A
// measurement that an election has spoiled is a result too. It is kept and repeated, up to maxSpoiled times.
func (r *existingRun) repeat(s *measure.Sample, times int, one func() (measure.Numbers, error)) error {
	completed := 0
	repeated := 0
	for completed < times && repeated < maxSpoiled {
		values, err := one()
		n := r.calm.take()
		turn := completed + 1

		switch {
		case err == nil:
			maps.Copy(n, values)
			completed++
		case errors.Is(err, errDisturbed) && n[calmElections] > 0:
			n[spoiled] = 1
			repeated++
		default:
			return err
		}

		s.Measurements = append(s.Measurements, n)
		r.logf("%s, %d of %d: %s", s.Name, turn, times, describeNumbers(s.Metrics, n))
	}
	return nil
}

// describe waits until the cluster is stable, and adds its description to a sample.
func (r *existingRun) describe(ctx context.Context, s *measure.Sample) error {
	if _, err := r.awaitCalm(ctx, settleFor); err != nil {
		return err
	}
	routes, err := r.cluster.Routes(ctx)
	if err != nil {
		return err
	}

	var versions []string
	for _, m := range r.cluster.Members {
		versions = append(versions, m.Version)
	}
	slices.Sort(versions)

	s.System = r.cluster.Kind()
	s.Details = strings.Join(slices.Compact(versions), ",") + " over " + strings.Join(routes, ",")
	s.Setting += fmt.Sprintf(", through %d of %d voters", len(r.clients), r.cluster.Voters)
	s.Origin = measure.Here()
	return nil
}
