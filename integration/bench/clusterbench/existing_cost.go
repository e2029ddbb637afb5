package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/internal/base/errlist"
)

const (
	// lightSeconds is the length of a turn of a light load. The CPU time of an existing cluster comes from its
	// metrics, whose resolution and own cost would distort a shorter one.
	lightSeconds = 3
	// storageFactor bounds the growth of a database, in multiples of the values that were written.
	storageFactor = 3
)

// existingCostMetrics is like CostMetrics, with latencies instead of what only a local process shows.
// It omits memory, which depends mostly on what a member has done before, and thus on the order of the runs.
var existingCostMetrics = []measure.Metric{
	{Name: opsPerSecond, Title: "Requests per second"},
	{Name: "p50_ms", Title: "Median latency", Less: true},
	{Name: "p99_ms", Title: "99th percentile of the latency", Less: true},
	{Name: costCPU, Title: "CPU time of a request", Less: true},
}

// ExistingCost returns the benchmark of [RunCost] for an existing cluster. It uses only cfg.Rows and cfg.Turns.
// By default it writes only small values, and does not saturate a shared cluster.
func ExistingCost(cfg CostConfig, shared bool) (ExistingBenchmark, error) {
	if len(cfg.Rows) == 0 {
		cfg.Rows = []string{"puts-light", "reads-light"}
		if !shared {
			cfg.Rows = append(cfg.Rows, "reads", "puts")
		}
	}

	rows, unknown := cfg.rows()
	errs := errlist.List(unknown)
	checkTurns(&errs, cfg.Turns)
	for _, row := range rows {
		isLocal := row.group == lightLoads || row.load.watchers > 0 || row.load.updates || row.group == splitPorts
		errs.AddIf(isLocal, "the row %v needs clusters that the tool starts: remove it from --rows", row)
	}
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}

	return func(ctx context.Context, r *existingRun) error { return r.cost(ctx, rows, cfg.Turns) }, nil
}

func (r *existingRun) cost(ctx context.Context, rows []CostRow, turns int) error {
	if write := load.Put(r.clients[0], r.ledger, existingKey, 1).Do(ctx, requestTimeout); write.Err != nil {
		return fmt.Errorf("the cluster did not acknowledge its first write: %w", write.Err)
	}

	_, err := r.cluster.CPUSeconds(ctx)
	hasMetrics := err == nil
	if !hasMetrics {
		r.logf("CPU time is not measured: %v", err)
	}

	for _, row := range rows {
		l := row.load
		if l.rate > 0 {
			l.requests = int(l.rate * lightSeconds)
		}
		turn := func() (measure.Numbers, error) {
			if hasMetrics {
				return r.meteredTurn(ctx, l)
			}
			return r.turn(ctx, l)
		}

		sample := measure.Sample{Name: "cost " + row.Name, Setting: row.What, Metrics: existingCostMetrics}
		if err := r.row(ctx, sample, turns, turn); err != nil {
			return err
		}
	}
	return nil
}

// turn sends the load once, and returns what its clients have seen.
func (r *existingRun) turn(ctx context.Context, l costLoad) (measure.Numbers, error) {
	ctx, cancel := context.WithTimeout(ctx, turnTimeout)
	defer cancel()

	// A load without a rate could exceed a small quota between two measurements of the database.
	if err := r.cluster.CheckRoom(ctx, int64(storageFactor*l.requests*l.valueSize)); err != nil {
		return nil, err
	}

	// The ledger requires new keys after a write with an unknown outcome.
	l.keySuffix = strings.Repeat("+", r.failedTurns)

	begin := time.Now()
	latencies, err := l.sendThrough(ctx, r.clients, r.ledger)
	took := time.Since(begin)
	if err != nil {
		r.failedTurns++
		return nil, fmt.Errorf("%w: a request has failed: %w: check that the cluster is healthy", errDisturbed, err)
	}

	n := measure.Numbers{"p50_ms": latencies.Stat("p50"), "p99_ms": latencies.Stat("p99")}
	if l.rate == 0 {
		n[opsPerSecond] = float64(l.requests) / took.Seconds()
	}
	task.Sleep(ctx, deferredWait)
	return n, nil
}

// meteredTurn is like turn, and adds the members' CPU time.
func (r *existingRun) meteredTurn(ctx context.Context, l costLoad) (measure.Numbers, error) {
	before, err := r.cluster.CPUSeconds(ctx)
	if err != nil {
		return nil, err
	}
	n, err := r.turn(ctx, l)
	if err != nil {
		return nil, err
	}
	after, err := r.cluster.CPUSeconds(ctx)
	if err != nil {
		return nil, err
	}

	n[costCPU] = (after - before) * 1e6 / float64(l.requests)
	return n, nil
}
