package clusterbench

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
)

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
	stop := inBackground(ctx, func(ctx context.Context) { cancel(c.AwaitFull(ctx)) })
	defer stop()

	if err := b(ctx, r); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// row completes a sample with the results of calling one repeatedly, and reports it.
func (r *existingRun) row(ctx context.Context, s measure.Sample, times int, one func() (measure.Numbers, error)) error {
	if err := r.describe(ctx, &s); err != nil {
		return err
	}

	for i := 1; i <= times; i++ {
		n, err := one()
		if err != nil {
			return fmt.Errorf("%s: %w", s.Name, err)
		}
		s.Measurements = append(s.Measurements, n)
		r.logf("%s, %d of %d: %s", s.Name, i, times, describeNumbers(s.Metrics, n))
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

// describe waits until the cluster is stable, and adds its description to a sample.
func (r *existingRun) describe(ctx context.Context, s *measure.Sample) error {
	if _, err := r.cluster.AwaitStable(ctx, settleFor); err != nil {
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
