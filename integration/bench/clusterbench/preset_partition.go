package clusterbench

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/site"
)

// partitionTimeout bounds each write attempt, because a member without a leader blocks writes.
const partitionTimeout = 500 * time.Millisecond

// slotLen is the length of the time slots over which availability is computed. The cluster counts
// as available in a slot if it acknowledged a write during that slot.
const slotLen = 100 * time.Millisecond

// PartitionConfig configures RunPartitions. Start from DefaultPartition.
type PartitionConfig struct {
	Programs
	// Scenarios names the scenarios to run. If it is empty, all are run.
	Scenarios []string
	// Duration is the length of each partition.
	Duration time.Duration
	// Trials is the number of times that each scenario is run on each system.
	Trials int
}

// DefaultPartition returns the default configuration of RunPartitions.
func DefaultPartition() PartitionConfig {
	return PartitionConfig{Duration: 10 * time.Second, Trials: 3}
}

// Validate reports all errors in the configuration.
func (c PartitionConfig) Validate() error {
	_, unknown := c.scenarios()
	errs := append(c.Programs.validate(), unknown...)
	errs.duration(c.Duration, 2*time.Second)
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

	b := benchmark{Programs: cfg.Programs, name: "partition", metrics: PartitionMetrics}
	scenarios, _ := cfg.scenarios()
	for _, sc := range scenarios {
		b.plans = append(b.plans, plan{
			cluster: clusterSpec{members: sc.Members, needs: site.Links | nemesis.Needs(sc.steps())},
			rounds:  cfg.Trials,
			cases: []benchCase{{
				name: sc.Name,
				setting: map[string]any{
					"scenario": sc.Name,
					"what":     sc.What(),
					"members":  sc.Members,
					"seconds":  cfg.Duration.Seconds(),
				},
				measure: once(func(ctx context.Context, s *system) (measure.Numbers, error) {
					return cfg.measure(ctx, s, sc)
				}),
			}},
		})
	}
	return b.run(ctx, report)
}

// measure runs one scenario while a client writes through each member.
func (c PartitionConfig) measure(ctx context.Context, s *system, sc PartitionScenario) (measure.Numbers, error) {
	members := s.cluster.Members()
	ofCluster := newAvailability(c.Duration)
	var ofMember []availability
	for range members {
		ofMember = append(ofMember, newAvailability(c.Duration))
	}

	o, err := faultRun{
		load:     s.writers(len(members), partitionTimeout, members...),
		warmUp:   warmUp,
		disturb:  func(ctx context.Context, o *outage) error { return o.inject(ctx, sc.steps()) },
		duration: c.Duration,
		acked: func(client int, elapsed time.Duration) {
			ofCluster.note(elapsed)
			ofMember[client].note(elapsed)
		},
		poll:          true,
		healUnderLoad: true,
	}.run(ctx, s)
	if err != nil {
		return nil, err
	}

	n := measure.Numbers{
		"available_percent": ofCluster.percent(),
		"longest_gap_ms":    measure.Millis(o.longestGap),
		"changes":           float64(o.leaders.changes()),
		"terms":             float64(o.terms()),
		"writes":            float64(s.ledger.Writes()),
	}
	for _, a := range ofMember {
		n["reach_percent"] += a.percent() / float64(len(members))
	}
	return n, nil
}

// availability records the time slots in which a write was acknowledged.
type availability []atomic.Bool

func newAvailability(d time.Duration) availability {
	return make(availability, d/slotLen)
}

func (a availability) note(elapsed time.Duration) {
	slot := int(elapsed / slotLen)
	if elapsed > 0 && slot < len(a) {
		a[slot].Store(true)
	}
}

func (a availability) percent() float64 {
	available := 0
	for i := range a {
		if a[i].Load() {
			available++
		}
	}
	return 100 * float64(available) / float64(len(a))
}
