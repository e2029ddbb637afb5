package clusterbench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/storm/presets"
)

const (
	// missedValue is the size in bytes of each value that is written while a follower is down.
	missedValue = 100_000
	// slotLen is the length of the time slots over which availability is computed. The cluster counts
	// as available in a slot if it acknowledged a write during that slot.
	slotLen = 100 * time.Millisecond
)

// ScenarioConfig configures RunScenarios. Start from DefaultPartition or DefaultLinks.
type ScenarioConfig struct {
	Programs
	// Scenarios names elements of Listed, or other presets. If it is empty, all of Listed are run.
	Scenarios []string
	Listed    []Scenario
	// Duration is the length of one measurement.
	Duration time.Duration
	// Rounds is the number of times that each scenario is run on each system.
	Rounds int
	// Results optionally names a file to which each measurement over emulated links is appended.
	// Measurements that the file already contains are not repeated.
	Results string

	name        string
	metrics     []measure.Metric
	minDuration time.Duration
	// emulated selects links with a delay. Otherwise the members share a bridge.
	emulated bool
	clients  int           // for each member
	timeout  time.Duration // of each write
}

// DefaultPartition returns the benchmark of write availability while links between members are cut.
func DefaultPartition() ScenarioConfig {
	return ScenarioConfig{
		Listed:      partitionScenarios,
		Duration:    10 * time.Second,
		Rounds:      3,
		name:        "partition",
		metrics:     PartitionMetrics,
		minDuration: 2 * time.Second,
		clients:     1,
		timeout:     500 * time.Millisecond, // A member without a leader blocks writes.
	}
}

// DefaultLinks returns the benchmark of write throughput over links with high latency, low bandwidth,
// packet loss or stalls.
func DefaultLinks() ScenarioConfig {
	return ScenarioConfig{
		Listed:      linkScenarios,
		Duration:    30 * time.Second,
		Rounds:      3,
		name:        "links",
		metrics:     LinkMetrics,
		minDuration: 5 * time.Second,
		emulated:    true,
		clients:     2,
		timeout:     requestTimeout,
	}
}

// Validate reports all errors in the configuration.
func (c ScenarioConfig) Validate() error {
	errs := c.Programs.validate()
	for _, sc := range c.selected() {
		_, err := presets.Lookup(cmp.Or(sc.Preset, sc.Name))
		errs.AddIf(err != nil, "%w", err)
		checkPlayable(&errs, sc.Name, sc.size())
	}

	checkDuration(&errs, c.Duration, c.minDuration)
	if c.emulated {
		checkPairs(&errs, c.Rounds)
	} else {
		checkTrials(&errs, c.Rounds)
	}
	return errors.Join(errs...)
}

func (c ScenarioConfig) selected() (picked []Scenario) {
	if len(c.Scenarios) == 0 {
		return c.Listed
	}

	for _, name := range c.Scenarios {
		sc := Scenario{Name: name}
		if i := slices.IndexFunc(c.Listed, func(sc Scenario) bool { return sc.Name == name }); i >= 0 {
			sc = c.Listed[i]
		}
		picked = append(picked, sc)
	}
	return picked
}

// PartitionMetrics lists the metrics of DefaultPartition. Availability is the percentage of 100 ms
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

// LinkMetrics lists the metrics of DefaultLinks: the numbers of acknowledged and failed writes, the
// longest gap between writes, the number of leader changes (including those after the links were
// repaired), and the time that a restarted follower needed to catch up. If the follower never
// caught up, that time is the length of the measurement.
var LinkMetrics = []measure.Metric{
	{Name: "writes", Title: "Acknowledged writes"},
	{Name: "failed"},
	{Name: "longest_gap_ms"},
	{Name: "changes"},
	{Name: "back_ms"},
}

// RunScenarios measures writes under each selected fault. Each member runs in its own network
// namespace, and clients reach it through a Unix socket.
func RunScenarios(ctx context.Context, cfg ScenarioConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}

	b := benchmark{Programs: cfg.Programs, name: cfg.name, metrics: cfg.metrics}
	for _, sc := range cfg.selected() {
		b.plans = append(b.plans, cfg.plan(sc))
	}
	if cfg.emulated {
		return b.resume(ctx, cfg.Results, cfg.Duration, report)
	}
	return b.run(ctx, report)
}

func (c ScenarioConfig) plan(sc Scenario) plan {
	c.Duration *= time.Duration(max(1, sc.Longer))
	setting := map[string]any{"scenario": sc.Name, "what": sc.What(), "seconds": c.Duration.Seconds()}
	run := func(ctx context.Context, s *system) (measure.Numbers, error) { return c.measure(ctx, s, sc) }

	p := plan{
		cluster: clusterSpec{members: sc.size(), needs: site.Links | nemesis.Needs(sc.steps())},
		rounds:  c.Rounds,
		cases:   []benchCase{{name: sc.Name, setting: setting, measure: once(run)}},
	}
	if !c.emulated {
		setting["members"] = sc.size()
		return p
	}

	setting["stalls"] = sc.stalls()
	setting["cuts"] = sc.cuts()
	// Background load then affects both systems equally. They do not disturb each other, because
	// the links are the bottleneck and the CPUs are mostly idle.
	p.schedule = concurrently

	p.cluster.needs |= site.EmulatedLinks
	p.cluster.valueSize = cmp.Or(sc.Value, putBytes)
	p.cluster.logDir = sc.Name
	p.cluster.routesChange = true
	if !sc.steps().Has(timeline.Delay) {
		p.cluster.rtt = usualRTT
	}
	if sc.from == atStart {
		p.cluster.impairment = sc.steps()
	}
	return p
}

// measure measures the writes of a cluster under the scenario's fault.
func (c ScenarioConfig) measure(ctx context.Context, s *system, sc Scenario) (measure.Numbers, error) {
	writers := c.writers(s, sc)
	ofCluster := newAvailability(c.Duration)
	ofClient := make([]availability, len(writers.Clients))
	for i := range ofClient {
		ofClient[i] = newAvailability(c.Duration)
	}

	run := faultRun{
		load:      writers,
		warmUp:    warmUp,
		mayStarve: c.emulated, // The links may be impaired already, and no writes are a result too.
		disturb:   func(ctx context.Context, o *outage) error { return sc.impair(ctx, o, c.Duration) },
		duration:  c.Duration,
		acked: func(client int, elapsed time.Duration) {
			ofCluster.note(elapsed)
			ofClient[client].note(elapsed)
		},
		poll:          true,
		healUnderLoad: true,
	}

	lagging := &laggard{member: s.followers()[0]}
	if sc.Missed > 0 {
		if err := lagging.miss(ctx, s, sc.Missed); err != nil {
			return nil, err
		}
		lagging.returnDuring(&run, s)
	}

	o, err := run.run(ctx, s)
	if err != nil {
		return nil, err
	}

	n := measure.Numbers{"longest_gap_ms": measure.Millis(o.longestGap), "changes": float64(o.leaders.changes())}
	if sc.Missed > 0 {
		n["back_ms"] = measure.Millis(cmp.Or(lagging.caughtUpAfter, c.Duration))
	}
	if c.emulated {
		n["writes"] = float64(o.writes)
		n["failed"] = float64(o.failed)
		return n, nil
	}

	n["writes"] = float64(s.ledger.Writes())
	n["terms"] = float64(o.terms())
	n["available_percent"] = ofCluster.percent()
	for _, a := range ofClient {
		n["reach_percent"] += a.percent() / float64(len(ofClient))
	}
	return n, nil
}

func (c ScenarioConfig) writers(s *system, sc Scenario) load.Closed {
	through := s.cluster.Members()
	switch sc.Through {
	case throughLeader:
		through = []*cluster.Member{s.leader}
	case throughFollowers:
		through = s.followers()
	}
	return s.writers(cmp.Or(sc.Clients, c.clients)*len(through), c.timeout, through...)
}

// impair injects the scenario's fault when it is due in a measurement of length d.
func (sc Scenario) impair(ctx context.Context, o *outage, d time.Duration) error {
	if sc.from == atStart {
		o.injection = o.system.impairment
		return nil
	}

	o.sleepUntil(ctx, time.Duration(sc.from*float64(d)))
	return o.inject(ctx, sc.steps())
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

// A laggard is a follower that misses writes, and has to catch up over the impaired links.
type laggard struct {
	member        *cluster.Member
	target        uint64 // the applied index at which it has caught up
	restarted     atomic.Pointer[time.Time]
	caughtUpAfter time.Duration // 0 until it has
}

// miss stops the follower, and writes the given number of bytes without it.
func (l *laggard) miss(ctx context.Context, s *system, size int) error {
	l.member.Stop()

	s.ledger.ValueSize = missedValue
	for range size / missedValue {
		write := load.Insert(s.client(s.leader), s.ledger).Do(ctx, requestTimeout)
		if write.Err != nil {
			return fmt.Errorf("write while one follower is stopped: %w: the cluster is unhealthy", write.Err)
		}
	}
	s.ledger.ValueSize = s.spec.valueSize

	st, err := s.leader.Status(ctx)
	if err != nil {
		return err
	}
	l.target = st.RaftAppliedIndex
	return nil
}

// returnDuring makes run restart the follower once the fault is injected, and watch it catch up.
func (l *laggard) returnDuring(run *faultRun, s *system) {
	impair := run.disturb
	run.disturb = func(ctx context.Context, o *outage) error {
		if err := impair(ctx, o); err != nil {
			return err
		}
		l.restarted.Store(new(time.Now()))
		return l.member.Start()
	}

	run.polled = func(answers []*clientv3.StatusResponse) {
		restarted := l.restarted.Load()
		if restarted == nil || l.caughtUpAfter > 0 {
			return
		}
		if st := answers[s.index(l.member)]; st != nil && st.RaftAppliedIndex >= l.target {
			l.caughtUpAfter = time.Since(*restarted)
		}
	}
}
