package failover

import (
	"context"
	"errors"
	"time"

	"github.com/raftdv/dv/integration/cluster"
	"github.com/raftdv/dv/integration/measure"
	"github.com/raftdv/dv/integration/netns"
)

// partitionTimeout bounds a try of a writer: a member without a leader lets it wait.
const partitionTimeout = 500 * time.Millisecond

// PartitionConfig says how RunPartitions cuts. DefaultPartition has usual values.
type PartitionConfig struct {
	Programs
	// Scenarios by name. Default all.
	Scenarios []string
	// Duration of each partition.
	Duration time.Duration
	// Trials of each system.
	Trials int
	// Systems are those to measure.
	Systems []string
	// During is called in the middle of each partition with the members of the system,
	// that of stock or of etcd-dv. Default nothing.
	During func(ctx context.Context, system string, members []*cluster.Member)
}

// DefaultPartition has usual values.
func DefaultPartition() PartitionConfig {
	return PartitionConfig{Duration: 10 * time.Second, Trials: 3, Systems: bothSystems}
}

// Validate returns all faults at once.
func (c PartitionConfig) Validate() error {
	_, unknown := selectByName(Scenarios(), c.Scenarios)
	errs := append(c.Programs.validate(), unknown...)
	errs.add(c.Duration < 2*lagFirst, "a partition of %v shows nothing: use %v or more", c.Duration, 2*lagFirst)
	errs.trials(c.Trials)
	return errors.Join(errs...)
}

// PartitionMetrics are the numbers of RunPartitions: the share of the time in which somebody
// could write, in slots of 100 ms, and the mean over the members, each with its own client;
// the worst gap without an acknowledged write; changes of leader in a partition, until all had
// settled after it, and terms.
var PartitionMetrics = []measure.Metric{
	{Name: "available_percent", Stat: "mean"},
	{Name: "reach_percent", Stat: "mean"},
	{Name: "longest_gap_ms", Stat: "max"},
	{Name: "changes_mean", Of: "changes", Stat: "mean"},
	{Name: "changes_max", Of: "changes", Stat: "max"},
	{Name: "terms_mean", Of: "terms", Stat: "mean"},
	{Name: "writes", Stat: "sum"},
}

// RunPartitions measures what clusters still write while links between their members
// are cut. Members have network namespaces of their own, clients reach each of them
// over a socket.
func RunPartitions(ctx context.Context, cfg PartitionConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	scenarios, _ := selectByName(Scenarios(), cfg.Scenarios)
	return measure.Each(ctx, cfg.run(report), scenarios, func(sc Scenario) ([]measure.Result, error) {
		all := cfg.comparison("partition", sc.Name, PartitionMetrics, map[string]any{
			"scenario": sc.Name, "what": sc.What, "members": sc.Members, "seconds": cfg.Duration.Seconds(),
		})
		return all.results(measure.InTurn(cfg.Trials, cfg.Systems, func(_ int, name string) error { return all.partition(ctx, cfg, &sc, name) }))
	})
}

// partition writes through each member while a scenario goes on.
func (all *comparison) partition(ctx context.Context, cfg PartitionConfig, sc *Scenario, name string) (err error) {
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
		repair: func(context.Context) error { return l.Only(nil) },
	}
	for _, st := range sc.steps(leader, rest, cfg.Duration) {
		x.steps = append(x.steps, timedStep{st.at, func(context.Context) error { return l.Only(st.cut) }})
	}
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
