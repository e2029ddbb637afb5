package clusterbench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/timeline"
)

const (
	minLinkDuration = 5 * time.Second
	// missedValue is the size in bytes of each value that is written while a follower is down.
	missedValue = 100_000
)

// LinkConfig configures RunLinks. Start from DefaultLinks.
type LinkConfig struct {
	Programs
	// Scenarios names the scenarios to run. If it is empty, all are run.
	Scenarios []string
	// Duration is the length of one measurement.
	Duration time.Duration
	// Pairs is the number of times that both stock etcd and etcd-dv are measured.
	Pairs int
	// Results optionally names a file to which each measurement is appended. Measurements that the
	// file already contains are not repeated.
	Results string
}

// DefaultLinks returns the default configuration of RunLinks.
func DefaultLinks() LinkConfig { return LinkConfig{Duration: 30 * time.Second, Pairs: 3} }

// Validate reports all errors in the configuration.
func (c LinkConfig) Validate() error {
	_, unknown := c.scenarios()
	errs := append(c.Programs.validate(), unknown...)
	errs.duration(c.Duration, minLinkDuration)
	errs.pairs(c.Pairs)
	return errors.Join(errs...)
}

// LinkMetrics lists the metrics of RunLinks: the numbers of acknowledged and failed writes, the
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

// RunLinks measures write throughput over links with high latency, low bandwidth, packet loss or
// stalls.
func RunLinks(ctx context.Context, cfg LinkConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}

	b := benchmark{Programs: cfg.Programs, name: "links", metrics: LinkMetrics}
	scenarios, _ := cfg.scenarios()
	for _, sc := range scenarios {
		duration := cfg.Duration * time.Duration(max(1, sc.Longer))
		b.plans = append(b.plans, plan{
			cluster: sc.cluster(),
			rounds:  cfg.Pairs,
			// Background load then affects both systems equally. They do not disturb each other,
			// because the links are the bottleneck and the CPUs are mostly idle.
			schedule: concurrently,
			cases: []benchCase{{
				name: sc.Name,
				setting: map[string]any{
					"scenario": sc.Name,
					"what":     sc.What(),
					"seconds":  duration.Seconds(),
					"stalls":   sc.stalls(),
					"cuts":     sc.cuts(),
				},
				measure: once(func(ctx context.Context, s *system) (measure.Numbers, error) {
					return sc.measure(ctx, s, duration)
				}),
			}},
		})
	}
	return b.resume(ctx, cfg.Results, cfg.Duration, report)
}

func (sc LinkScenario) cluster() clusterSpec {
	spec := clusterSpec{
		members:      sc.preset().Members,
		valueSize:    cmp.Or(sc.Value, putBytes),
		logDir:       sc.Name,
		needs:        site.EmulatedLinks | nemesis.Needs(sc.steps()),
		routesChange: true,
	}
	if !sc.steps().Has(timeline.Delay) {
		spec.rtt = usualRTT
	}
	if sc.from == atStart {
		spec.impairment = sc.steps()
	}
	return spec
}

// measure measures the writes of a cluster under the scenario's impairment.
func (sc LinkScenario) measure(ctx context.Context, s *system, d time.Duration) (measure.Numbers, error) {
	run := faultRun{
		load:          sc.writers(s),
		warmUp:        warmUp,
		mayStarve:     true, // The links may be impaired already, and no writes are a result too.
		disturb:       func(ctx context.Context, o *outage) error { return sc.impair(ctx, o, d) },
		duration:      d,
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

	n := measure.Numbers{
		"writes":         float64(o.writes),
		"failed":         float64(o.failed),
		"longest_gap_ms": measure.Millis(o.longestGap),
		"changes":        float64(o.leaders.changes()),
	}
	if sc.Missed > 0 {
		n["back_ms"] = measure.Millis(cmp.Or(lagging.caughtUpAfter, d))
	}
	return n, nil
}

func (sc LinkScenario) writers(s *system) load.Closed {
	through := s.cluster.Members()
	switch sc.Through {
	case throughLeader:
		through = []*cluster.Member{s.leader}
	case throughFollowers:
		through = s.followers()
	}

	perMember := cmp.Or(sc.Clients, defaultLinkClients)
	return s.writers(perMember*len(through), requestTimeout, through...)
}

// impair injects the scenario's fault when it is due in a measurement of length d.
func (sc LinkScenario) impair(ctx context.Context, o *outage, d time.Duration) error {
	if sc.from == atStart {
		o.adopt(o.system.impairment)
		return nil
	}

	o.sleepUntil(ctx, time.Duration(sc.from*float64(d)))
	return o.inject(ctx, sc.steps())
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
