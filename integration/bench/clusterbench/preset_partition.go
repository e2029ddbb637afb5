package clusterbench

import (
	"context"
	"errors"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/netns"
)

// partitionTimeout bounds each write attempt, because a member without a leader blocks writes.
const partitionTimeout = 500 * time.Millisecond

// PartitionConfig configures RunPartitions. Start from DefaultPartition.
type PartitionConfig struct {
	Programs
	// Scenarios names the scenarios to run. If it is empty, all are run.
	Scenarios []string
	// Duration is the length of each partition.
	Duration time.Duration
	// Trials is the number of times that each scenario is run on each system.
	Trials int
	// Systems lists the systems to measure.
	Systems []string
	// During, if not nil, is called halfway through each partition with the name and the members of
	// the system.
	During func(ctx context.Context, system string, members []*cluster.Member)
}

// DefaultPartition returns the default configuration of RunPartitions.
func DefaultPartition() PartitionConfig {
	return PartitionConfig{Duration: 10 * time.Second, Trials: 3, Systems: bothSystems}
}

// Validate reports all errors in the configuration.
func (c PartitionConfig) Validate() error {
	_, unknown := selectByName(PartitionScenarios(), c.Scenarios)
	errs := append(c.Programs.validate(), unknown...)
	errs.add(c.Duration < 2*nemesis.HubLag, "invalid duration %v: must be at least %v", c.Duration, 2*nemesis.HubLag)
	errs.trials(c.Trials)
	return errors.Join(errs...)
}

// PartitionMetrics lists the metrics of RunPartitions. Availability is the percentage of 100 ms
// slots in which any client completed a write. Reach is the same percentage computed per member and
// then averaged. The others are the longest gap between writes, and the leader changes and terms
// until the cluster was stable again after the partition.
var PartitionMetrics = []measure.Metric{
	{Name: "available_percent", Stat: "mean"},
	{Name: "reach_percent", Stat: "mean"},
	{Name: "longest_gap_ms", Stat: "max"},
	{Name: "changes_mean", Of: "changes", Stat: "mean"},
	{Name: "changes_max", Of: "changes", Stat: "max"},
	{Name: "terms_mean", Of: "terms", Stat: "mean"},
	{Name: "writes", Stat: "sum"},
}

// RunPartitions measures write availability while links between members are cut. Each member runs
// in its own network namespace, and clients reach it through a Unix socket.
func RunPartitions(ctx context.Context, cfg PartitionConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	scenarios, _ := selectByName(PartitionScenarios(), cfg.Scenarios)
	return measure.Each(ctx, cfg.run(report), scenarios, func(sc PartitionScenario) ([]measure.Result, error) {
		all := cfg.comparison("partition", sc.Name, PartitionMetrics, map[string]any{
			"scenario": sc.Name, "what": sc.What, "members": sc.Members, "seconds": cfg.Duration.Seconds(),
		})
		return all.results(measure.InTurn(cfg.Trials, cfg.Systems, func(_ int, name string) error { return all.partition(ctx, cfg, &sc, name) }))
	})
}

// partition runs one scenario while a client writes through each member.
func (all *comparison) partition(ctx context.Context, cfg PartitionConfig, sc *PartitionScenario, name string) (err error) {
	l, err := netns.New(ctx, sc.Members)
	if err != nil {
		return err
	}
	s, err := openSystem(ctx, name, cfg.Programs, sc.Members, network{Network: l})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.close()) }()
	leader, rest := s.memberIndexes()
	x := experiment{
		duration: cfg.Duration, clients: 1, through: append(rest, leader), timeout: partitionTimeout,
	}
	x.inject(0, sc.fault, s.scene())
	if cfg.During != nil {
		x.during = func(ctx context.Context) { cfg.During(ctx, s.name, s.cluster.Members()) }
	}
	r, err := s.runExperiment(ctx, &x)
	if err = errors.Join(err, r.warmUpErr); err != nil {
		return err
	}
	n := measure.Numbers{
		"available_percent": r.all.percent(), "longest_gap_ms": measure.Millis(r.longest), "changes": float64(r.changes), "terms": float64(r.terms),
	}
	for _, e := range r.each {
		n["reach_percent"] += e.percent() / float64(len(r.each))
	}
	return all.verified(ctx, s, n)
}
