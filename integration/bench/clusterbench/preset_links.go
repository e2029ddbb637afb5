package clusterbench

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/netns"
)

const (
	minLinkDuration = 5 * time.Second
	linkMembers     = 3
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
	_, unknown := selectByName(LinkScenarios(), c.Scenarios)
	errs := append(c.Programs.validate(), unknown...)
	errs.add(c.Duration < minLinkDuration, "invalid duration %v: must be at least %v", c.Duration, minLinkDuration)
	errs.add(c.Pairs < 1, "invalid number of measurement pairs (%d pairs): use 1 or more", c.Pairs)
	return errors.Join(errs...)
}

// LinkMetrics lists the metrics of RunLinks: the numbers of acknowledged and failed writes, the
// longest gap between writes, the number of leader changes (including those after the links were
// repaired), and the time that a restarted follower needed to catch up. If the follower never
// caught up, that time is the length of the measurement.
var LinkMetrics = []measure.Metric{
	{Name: "writes", Title: "Acknowledged writes"}, {Name: "failed"}, {Name: "longest_gap_ms"}, {Name: "changes"}, {Name: "back_ms"},
}

// RunLinks measures write throughput over links with high latency, low bandwidth, packet loss or
// stalls.
func RunLinks(ctx context.Context, cfg LinkConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	log, err := openLinkLog(cfg.Results, cfg.Duration, &cfg.Programs)
	if err != nil {
		return err
	}
	scenarios, _ := selectByName(LinkScenarios(), cfg.Scenarios)
	err = measure.Each(ctx, cfg.run(report), scenarios, func(sc LinkScenario) ([]measure.Result, error) {
		cfg := cfg
		cfg.Duration *= time.Duration(max(1, sc.Longer))
		all := cfg.comparison("links", sc.Name, LinkMetrics, map[string]any{
			"scenario": sc.Name, "what": sc.What, "seconds": cfg.Duration.Seconds(), "stalls": sc.stalls(), "cuts": sc.cuts(),
		})
		for pair := 1; pair <= cfg.Pairs; pair++ {
			if err := cfg.measurePair(ctx, &sc, pair, log); err != nil {
				return all.results(err)
			}
			for _, system := range bothSystems {
				all.add(system, "", log.done[linkTrial{sc.Name, pair, system}])
			}
		}
		return all.results(nil)
	})
	return errors.Join(err, log.Close())
}

// measurePair measures stock etcd and etcd-dv once each, skipping a measurement that log already
// contains. Both run concurrently, so that background load affects them equally. They do not
// disturb each other, because the links are the bottleneck and the CPUs are mostly idle.
func (c LinkConfig) measurePair(ctx context.Context, s *LinkScenario, pair int, log *linkLog) error {
	errs := make([]error, len(bothSystems))
	var wg sync.WaitGroup
	for i, system := range bothSystems {
		t := linkTrial{s.Name, pair, system}
		if _, known := log.get(t); !known {
			wg.Go(func() {
				n, err := runLink(ctx, c, s, system)
				if err == nil {
					err = log.add(t, n)
				}
				errs[i] = err
			})
		}
	}
	wg.Wait()
	return errors.Join(errs...)
}

// runLink starts a cluster of the named system and measures its writes under the network
// impairments of sc.
func runLink(ctx context.Context, cfg LinkConfig, sc *LinkScenario, name string) (n measure.Numbers, err error) {
	e, err := netns.NewEmulated(ctx, linkMembers)
	if err != nil {
		return n, err
	}
	e.Set(netns.Shape{Delay: nemesis.UsualDelay})
	env := emulatedNetwork{network: e}
	x := experiment{duration: cfg.Duration, clients: cmp.Or(sc.Clients, defaultLinkClients), timeout: quietTimeout}
	if sc.from == atStart {
		injection, err := sc.fault.Inject(ctx, sceneBeforeStart(env))
		if err != nil {
			return n, errors.Join(err, e.Close())
		}
		x.heals(injection)
	}
	if cfg.Logs != "" {
		cfg.Logs = filepath.Join(cfg.Logs, sc.Name)
	}
	cfg.routesChange = true
	s, err := openSystem(ctx, name, cfg.Programs, linkMembers, env)
	if err != nil {
		return n, err
	}
	defer func() { err = errors.Join(err, s.close()) }()
	leader, rest := s.memberIndexes()
	x.through = sc.through(leader, rest)
	if sc.from != atStart {
		x.inject(time.Duration(sc.from*float64(cfg.Duration)), sc.fault, s.scene())
	}
	var back time.Duration
	if sc.Missed > 0 {
		if err := s.makeFollowerLag(ctx, sc.Missed, rest[0], &x, &back); err != nil {
			return n, err
		}
	}
	s.ledger.ValueSize = cmp.Or(sc.Value, defaultLinkValue)
	r, err := s.runExperiment(ctx, &x)
	if err != nil {
		return n, err
	}
	n = measure.Numbers{"writes": float64(r.writes), "failed": float64(r.failed), "longest_gap_ms": measure.Millis(r.longest), "changes": float64(r.changes)}
	if sc.Missed > 0 {
		n["back_ms"] = measure.Millis(back)
	}
	return n, s.verify(ctx)
}

// makeFollowerLag stops a follower and writes the given number of bytes without it. It then adds a
// step to x that restarts the follower, and arranges for *back to be set to the time that the
// follower needs to catch up.
func (s *system) makeFollowerLag(ctx context.Context, bytes, follower int, x *experiment, back *time.Duration) error {
	m := s.cluster.Members()[follower]
	m.Stop()
	s.ledger.ValueSize = missedValue
	for range bytes / missedValue {
		if _, ok := put(ctx, s.clients[s.view.leader], quietTimeout, s.ledger, newKey(), 1); !ok {
			return errors.New("write failed while one follower was stopped: the cluster is unhealthy")
		}
	}
	st, err := s.view.leader.Status(ctx)
	if err != nil {
		return err
	}
	var began atomic.Pointer[time.Time]
	*back = x.duration
	x.steps = append(x.steps, timedStep{0, func(context.Context) error {
		began.Store(new(time.Now()))
		return m.Start()
	}})
	x.seen = func(answers []*clientv3.StatusResponse) {
		if a, at := answers[follower], began.Load(); a != nil && at != nil && *back == x.duration && a.RaftAppliedIndex >= st.RaftAppliedIndex {
			*back = time.Since(*at)
		}
	}
	return nil
}

// sceneBeforeStart returns a scene whose hosts have no members yet.
func sceneBeforeStart(env environment) *nemesis.Scene {
	scene := new(nemesis.Scene)
	for i := range linkMembers {
		scene.Hosts = append(scene.Hosts, nemesis.Host{Index: i})
	}
	env.equip(scene)
	return scene
}

func (s *LinkScenario) through(leader int, rest []int) []int {
	switch s.Through {
	case throughLeader:
		return []int{leader}
	case throughFollowers:
		return rest
	}
	return append(slices.Clone(rest), leader)
}
