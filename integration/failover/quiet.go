package failover

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/guard"
	"github.com/raftdv/dv/integration/measure"
)

const (
	// quietTimeout bounds a try of a writer where nothing is broken.
	quietTimeout = 10 * time.Second
	// watchEvery is how often all members are asked who leads.
	watchEvery = 100 * time.Millisecond
	// burn keeps one processor busy until its input ends.
	burn = `while :; do :; done >/dev/null 2>&1 & echo ready; cat >/dev/null; kill $!`
)

// quietArgs keep what a long run writes small, on both systems.
var quietArgs = []string{"--auto-compaction-mode=revision", "--auto-compaction-retention=10000"}

// QuietConfig says how RunQuiet looks for changes of leader without a fault. DefaultQuiet
// has usual values.
type QuietConfig struct {
	Programs
	// Members of the cluster.
	Members int
	// Writers that write without a pause.
	Writers int
	// Duration for each system.
	Duration time.Duration
	// Throttle is the share of one processor in percent that each member may
	// use; 0: no limit.
	Throttle int
	// Alone leaves stock etcd out.
	Alone bool
}

// DefaultQuiet has usual values.
func DefaultQuiet() QuietConfig {
	return QuietConfig{Members: 3, Writers: 32, Duration: 30 * time.Minute}
}

// Validate returns all faults at once.
func (c QuietConfig) Validate() error {
	errs := c.Programs.validate()
	errs.add(c.Members < 1, "%d members are no cluster: use 1 or more", c.Members)
	errs.writers(c.Writers, 1)
	errs.add(c.Duration <= 0, "the duration %v has to be positive", c.Duration)
	errs.add(c.Throttle < 0 || c.Throttle > 100, "throttle of %d%%: use 1 to 100, or 0 for no limit", c.Throttle)
	return errors.Join(errs...)
}

// QuietMetrics are the numbers of RunQuiet: changes of leader, as the members told every 100
// ms, terms used, polls that were answered by no member, and campaigns that observers asked for.
var QuietMetrics = []measure.Metric{{Name: "changes"}, {Name: "terms"}, {Name: "writes"}, {Name: "writes_per_s"}, {Name: "deaf_polls"}, {Name: "posts"}}

// RunQuiet keeps a cluster of stock etcd and then one of etcd-dv at full load
// for a while, a process that burns a processor beside them for each processor,
// and counts changes of leader.
func RunQuiet(ctx context.Context, cfg QuietConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	return measure.Each(ctx, cfg.run(report), []string{"no fault"}, func(name string) ([]measure.Result, error) {
		all := cfg.comparison("quiet", name, QuietMetrics, map[string]any{
			"members": cfg.Members, "writers": cfg.Writers, "throttle_percent": cfg.Throttle, "neighbours": runtime.NumCPU(), "seconds": cfg.Duration.Seconds(),
		})
		systems := bothSystems
		if cfg.Alone {
			systems = []string{DV}
		}
		return all.results(measure.InTurn(1, systems, func(_ int, system string) error { return all.quiet(ctx, cfg, system) }))
	})
}

func (all *comparison) quiet(ctx context.Context, cfg QuietConfig, name string) (err error) {
	limits, err := newLimits(cfg.Throttle, cfg.Members)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, limits.close()) }()
	s, err := openSystem(ctx, name, cfg.Programs, cfg.Members, signals{}, quietArgs...)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.close()) }()
	for i, m := range s.cluster.Members() {
		if err = limits.apply(i, m.Pid()); err == nil && s.hasSidecars {
			err = limits.apply(i, m.SidecarPid())
		}
		if err != nil {
			return err
		}
	}
	stop, err := startCPUHogs(runtime.NumCPU())
	if err != nil {
		return err
	}
	defer stop()
	deaf := 0
	x := experiment{
		duration: cfg.Duration, clients: 1, timeout: quietTimeout,
		repair: func(context.Context) error { stop(); return limits.lift() },
		seen: func(answers []*clientv3.StatusResponse) {
			if _, ok := maxTerm(answers); !ok {
				deaf++
			}
		},
	}
	for i := range cfg.Writers {
		x.through = append(x.through, i%cfg.Members)
	}
	r, err := s.runExperiment(ctx, &x)
	if err = errors.Join(err, r.warmUpErr); err != nil {
		return err
	}
	n := measure.Numbers{
		"changes": float64(r.changes), "terms": float64(r.terms), "writes_per_s": float64(r.writes) / cfg.Duration.Seconds(), "deaf_polls": float64(deaf),
	}
	if s.hasSidecars {
		if n["posts"], err = s.posts(); err != nil {
			return err
		}
	}
	return all.verified(ctx, s, n)
}

// startCPUHogs starts n processes that burn a processor each. stop may be called again.
func startCPUHogs(n int) (stop func(), err error) {
	var all []*guard.Guard
	stop = func() {
		for _, g := range all {
			g.Close()
		}
		all = nil
	}
	for range n {
		g, err := guard.New("sh", "-c", burn)
		if err != nil {
			stop()
			return nil, fmt.Errorf("busy neighbour: %w", err)
		}
		all = append(all, g)
	}
	return stop, nil
}
