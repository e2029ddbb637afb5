package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/internal/ops/sidecar"
)

// burn is a shell script that keeps one CPU busy until its standard input is closed.
const burn = `while :; do :; done >/dev/null 2>&1 & echo ready; cat >/dev/null; kill $!`

// limitPeriod is the period of the CPU quota, which is also the default of Kubernetes.
const limitPeriod = 100 * time.Millisecond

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
	errs.AddIf(c.Members < 1, "cannot run %d members: use 1 or more", c.Members)
	checkWriters(&errs, c.Writers)
	checkPositiveDuration(&errs, "duration", c.Duration)
	errs.AddIf(c.Throttle < 0 || c.Throttle > 100, "invalid CPU limit %d%%: use 1 to 100, or 0 for no limit", c.Throttle)
	return errors.Join(errs...)
}

// QuietMetrics lists the metrics of RunQuiet: the number of leader changes (polled every 100 ms),
// the increase of the Raft term, the number of writes, the number of status polls that no member
// answered, the number of elections that sidecar processes triggered, the number of members that
// drained, and the number of transfers of leadership that members began because of their health.
var QuietMetrics = []measure.Metric{
	{Name: "changes"},
	{Name: "terms"},
	{Name: "writes"},
	{Name: "writes_per_s"},
	{Name: "deaf_polls"},
	{Name: "posts"},
	{Name: "drained"},
	{Name: "transfers"},
}

// RunQuiet counts spurious leader changes and drains. It runs stock etcd and then etcd-dv under full
// write load, while one busy-looping process per CPU competes with the members.
func RunQuiet(ctx context.Context, cfg QuietConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}

	p := plan{
		cluster: clusterSpec{members: cfg.Members, args: quietArgs},
		rounds:  1,
		cases: []benchCase{{
			name: "no fault",
			setting: map[string]any{
				"members":          cfg.Members,
				"writers":          cfg.Writers,
				"throttle_percent": cfg.Throttle,
				"neighbours":       runtime.NumCPU(),
				"seconds":          cfg.Duration.Seconds(),
			},
			measure: once(cfg.measure),
		}},
	}
	if cfg.Throttle > 0 {
		p.cluster.needs = site.CPUGroups
	}
	if cfg.Alone {
		p.systems = []string{DV}
	}

	b := benchmark{Programs: cfg.Programs, name: "quiet", metrics: QuietMetrics, plans: []plan{p}}
	return b.run(ctx, report)
}

func (c QuietConfig) measure(ctx context.Context, s *system) (measure.Numbers, error) {
	if err := c.eachLimit(s, func(g *fault.CPUGroup) error { return g.Limit(c.Throttle, limitPeriod) }); err != nil {
		return nil, err
	}
	stopHogs, err := startCPUHogs(runtime.NumCPU())
	if err != nil {
		return nil, err
	}
	defer stopHogs()

	drains, err := s.cluster.WatchDrains(ctx)
	if err != nil {
		return nil, err
	}

	deafPolls := 0
	o, err := faultRun{
		load:   s.writers(c.Writers, requestTimeout, s.cluster.Members()...),
		warmUp: warmUp,
		disturb: func(_ context.Context, o *outage) error {
			// The members have been short of CPU time since before the warm-up.
			o.undo = func(context.Context) error {
				stopHogs()
				return c.eachLimit(s, (*fault.CPUGroup).Lift)
			}
			return nil
		},
		duration: c.Duration,
		poll:     true,
		polled: func(answers []*clientv3.StatusResponse) {
			if _, answered := maxTerm(answers); !answered {
				deafPolls++
			}
		},
		healUnderLoad: true,
	}.run(ctx, s)
	drained, drainErr := drains.Stop()
	if err := errors.Join(err, drainErr); err != nil {
		return nil, err
	}

	transfers, err := s.transfers(ctx)
	if err != nil {
		return nil, err
	}

	n := measure.Numbers{
		"changes":      float64(o.leaders.changes()),
		"terms":        float64(o.terms()),
		"writes":       float64(s.ledger.Writes()),
		"writes_per_s": float64(o.writes) / c.Duration.Seconds(),
		"deaf_polls":   float64(deafPolls),
		"drained":      float64(len(drained)),
		"transfers":    float64(transfers),
	}
	if s.hasSidecars {
		n["posts"], err = s.posts()
	}
	return n, err
}

// eachLimit calls do for the cgroup of each member, if the members are throttled.
func (c QuietConfig) eachLimit(s *system, do func(*fault.CPUGroup) error) (err error) {
	for _, h := range s.site.Hosts {
		if c.Throttle > 0 {
			err = errors.Join(err, do(h.CPU))
		}
	}
	return err
}

// transfers returns how many transfers of leadership the members have begun because of their health.
func (s *system) transfers(ctx context.Context) (sum uint64, err error) {
	for _, m := range s.cluster.Members() {
		n, err := m.Transfers(ctx)
		if err != nil {
			return 0, err
		}
		sum += n
	}
	return sum, nil
}

// posts returns how many times the sidecar processes have asked their etcd members to start an
// election.
func (s *system) posts() (n float64, err error) {
	for _, m := range s.cluster.Members() {
		log, err := os.ReadFile(m.SidecarLogPath())
		if err != nil || m.SidecarPid() == 0 {
			return 0, fmt.Errorf("the sidecar of %s has exited: %w", m.Name, errors.Join(err, errors.New(string(log))))
		}
		n += float64(strings.Count(string(log), sidecar.LogCampaignRequested))
	}
	return n, nil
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
