package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/measure"
)

const (
	// quietTimeout bounds each write attempt when no fault is injected.
	quietTimeout = 10 * time.Second
	// watchEvery is the interval at which all members are polled for their leader.
	watchEvery = 100 * time.Millisecond
	// burn is a shell script that keeps one CPU busy until its standard input is closed.
	burn = `while :; do :; done >/dev/null 2>&1 & echo ready; cat >/dev/null; kill $!`
)

// quietArgs enable compaction on both systems, so that a long run does not fill the database.
var quietArgs = []string{"--auto-compaction-mode=revision", "--auto-compaction-retention=10000"}

// QuietConfig configures RunQuiet. Start from DefaultQuiet.
type QuietConfig struct {
	Programs
	// Members is the cluster size.
	Members int
	// Writers is the number of clients that write continuously.
	Writers int
	// Duration is how long each system is measured.
	Duration time.Duration
	// Throttle limits each member to this percentage of one CPU. Zero means no limit.
	Throttle int
	// Alone measures only etcd-dv, and skips stock etcd.
	Alone bool
}

// DefaultQuiet returns the default configuration of RunQuiet.
func DefaultQuiet() QuietConfig {
	return QuietConfig{Members: 3, Writers: 32, Duration: 30 * time.Minute}
}

// Validate reports all errors in the configuration.
func (c QuietConfig) Validate() error {
	errs := c.Programs.validate()
	errs.add(c.Members < 1, "cannot run %d members: use 1 or more", c.Members)
	errs.writers(c.Writers, 1)
	errs.add(c.Duration <= 0, "invalid duration %v: must be positive", c.Duration)
	errs.add(c.Throttle < 0 || c.Throttle > 100, "invalid CPU limit %d%%: use 1 to 100, or 0 for no limit", c.Throttle)
	return errors.Join(errs...)
}

// QuietMetrics lists the metrics of RunQuiet: the number of leader changes (polled every 100 ms),
// the increase of the Raft term, the number of writes, the number of status polls that no member
// answered, and the number of elections that sidecar processes triggered.
var QuietMetrics = []measure.Metric{{Name: "changes"}, {Name: "terms"}, {Name: "writes"}, {Name: "writes_per_s"}, {Name: "deaf_polls"}, {Name: "posts"}}

// RunQuiet counts spurious leader changes. It runs stock etcd and then etcd-dv under full write
// load, while one busy-looping process per CPU competes with the members.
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
	s, err := openSystem(ctx, name, cfg.Programs, cfg.Members, loopback{}, quietArgs...)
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

// startCPUHogs starts n processes that each keep one CPU busy. The returned function is idempotent.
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
			return nil, fmt.Errorf("start a background process that keeps a CPU busy: %w", err)
		}
		all = append(all, g)
	}
	return stop, nil
}
