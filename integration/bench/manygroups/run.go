package manygroups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/raftdv/dv/integration/bench/hostproc"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/internal/base/errlist"
)

// The values of Config.Rows.
const (
	Kill = "kill"
	Stop = "stop"
	Idle = "idle"
	Busy = "busy"
)

// The names of the two systems.
const (
	ours     = "multiraft"
	baseline = "ticked"
)

// Config holds the settings of the benchmark. Default returns the defaults.
type Config struct {
	// Command is the command line of a process that calls Serve.
	Command []string
	// Rows lists the measurements to make.
	Rows []string
	// Groups is the number of groups for Kill and Stop, and the other two are those for Idle and Busy.
	Groups, IdleGroups, BusyGroups int
	// Clients is the number of clients of each busy group.
	Clients int
	// Size is the size of their entries in bytes. The hosts keep all entries in memory.
	Size int
	// Trials is the number of clusters of each system for each row, except that Idle has IdleTrials.
	Trials, IdleTrials int
	// Duration is the length of one measurement of Idle or Busy.
	Duration time.Duration
	// Settle is how long a cluster is left alone before a fault or an idle measurement.
	Settle time.Duration
	// Dir is the parent of the hosts' directories. If it is empty, os.TempDir is used.
	Dir string
	// Progress receives progress messages.
	Progress func(format string, args ...any)
}

// Default returns the default settings, without a Command.
func Default() Config {
	return Config{
		Rows: []string{Kill, Stop, Idle, Busy}, Groups: 1000, IdleGroups: 10000, BusyGroups: 48, Clients: 4,
		Size:   entrySize,
		Trials: 5, IdleTrials: 3, Duration: 3 * time.Second, Settle: time.Second, Progress: func(string, ...any) {},
	}
}

// Validate returns an error that lists every invalid setting.
func (c *Config) Validate() error {
	var errs errlist.List
	known := Default().Rows
	for _, row := range c.Rows {
		errs.AddIf(!slices.Contains(known, row), "row %q is unknown: use any of %s", row, strings.Join(known, ", "))
	}
	errs.AddIf(min(c.Groups, c.IdleGroups, c.BusyGroups) < hosts, "too few groups: use %d or more", hosts)
	errs.AddIf(min(c.Clients, c.Trials, c.IdleTrials) < 1, "invalid number of clients or trials: use 1 or more")
	errs.AddIf(c.Size < keySize || c.Size > maxSize,
		"invalid entry size of %d bytes: use %d to %d", c.Size, keySize, maxSize)
	errs.AddIf(c.Duration <= 0, "the duration %v is invalid: it must be positive", c.Duration)
	return errors.Join(errs...)
}

var (
	faultMetrics = []measure.Metric{
		{Name: "p50_ms", Of: "ms", Title: "Time until every group has committed again", Less: true},
		{Name: "max_ms", Of: "ms", Stat: "max"},
		{Name: "leaders_lost"},
		{Name: "most_leaders_percent", Stat: "max"}, // the share of the survivor with more leaders
	}
	idleMetrics = []measure.Metric{
		{Name: "cpu_percent", Title: "CPU time of an idle host", Less: true},
		{Name: "one_group_cpu_percent"},
		{Name: "bytes_per_s", Title: "Traffic of an idle host", Less: true},
		{Name: "one_group_bytes_per_s"},
		{Name: "extra_heap_bytes"},
		{Name: "raft_heap_bytes"},
	}
	busyMetrics = []measure.Metric{{Name: "commits_per_s", Title: "Commits per second"}}
)

// Run makes the measurements, and calls report for each row.
func Run(ctx context.Context, c Config, report func(measure.Result)) error {
	if err := c.Validate(); err != nil {
		return err
	}
	return measure.Each(ctx, measure.Run{Progress: c.Progress, Report: report}, c.Rows, func(row string) ([]measure.Result, error) {
		groups, trials, metrics := c.Groups, c.Trials, faultMetrics
		one := func(cl cluster) (measure.Numbers, error) { return c.fault(cl, row) }
		switch row {
		case Idle:
			groups, trials, metrics = c.IdleGroups, c.IdleTrials, idleMetrics
			one = func(cl cluster) (measure.Numbers, error) { return c.idle(ctx, cl) }
		case Busy:
			groups, metrics, one = c.BusyGroups, busyMetrics, c.busy
		}
		systems := map[string]*measure.System{ours: {Name: ours}, baseline: {Name: baseline}}
		err := measure.InTurn(trials, []string{ours, baseline}, func(_ int, name string) error {
			return c.withCluster(ctx, name, groups, func(cl cluster) error {
				n, err := one(cl)
				if err != nil && row == Idle && name == baseline && ctx.Err() == nil {
					// On a small machine, the baseline's heartbeats alone can prevent commits.
					c.Progress("no idle measurement of the baseline: %v", err)
					n, err = nil, nil
				}
				systems[name].Pairs = append(systems[name].Pairs, n)
				return err
			})
		})
		if err != nil {
			return nil, err
		}
		r := measure.Result{
			Bench:   "groups",
			Name:    fmt.Sprintf("%s, %d groups", row, groups),
			Setting: map[string]any{"row": row, "groups": groups},
		}
		if row == Busy {
			r.Setting["size"] = c.Size
		}
		r.Compare(metrics, systems[ours], systems[baseline])
		return []measure.Result{r}, nil
	})
}

func (c *Config) fault(cl cluster, row string) (measure.Numbers, error) {
	if err := cl.add(0, c.Groups); err != nil {
		return nil, err
	}
	time.Sleep(c.Settle)
	a, err := cl.do(step{Op: opLeaders})
	if err != nil {
		return nil, err
	}
	before := a.Of("leaders")
	victim := slices.Index(before, slices.Max(before))
	survivors := slices.Delete(slices.Clone(cl), victim, victim+1)
	sig := syscall.SIGKILL
	if row == Stop {
		sig = syscall.SIGSTOP
	}
	begin := time.Now()
	if err := cl[victim].Signal(sig); err != nil {
		return nil, err
	}
	if err := survivors.commit(0, c.Groups); err != nil {
		return nil, err
	}
	took := time.Since(begin)
	if a, err = survivors.do(step{Op: opLeaders}); err != nil {
		return nil, err
	}
	share := 100 * a.Of("leaders").Stat("max") / float64(c.Groups)
	return measure.Numbers{"ms": measure.Millis(took), "leaders_lost": before[victim], "most_leaders_percent": share}, nil
}

func (c *Config) idle(ctx context.Context, cl cluster) (measure.Numbers, error) {
	var heap, use [2]hostproc.Answers // with one group, and with all
	for i, add := range [2][2]int{{0, 1}, {1, c.IdleGroups}} {
		err := cl.add(add[0], add[1])
		if err != nil {
			return nil, err
		}
		time.Sleep(c.Settle)
		if heap[i], err = cl.do(step{Op: opHeap}); err != nil {
			return nil, err
		}
		time.Sleep(c.Settle)
		if use[i], err = cl.do(step{Op: opIdle, Duration: c.Duration}); err != nil {
			return nil, err
		}
	}
	// A fresh process measures the bare RawNodes, because the baseline's heap keeps changing.
	var bare hostproc.Answers
	err := c.withCluster(ctx, ours, 0, func(fresh cluster) (err error) {
		bare, err = fresh[:1].do(step{Op: opBare})
		return err
	})
	if err != nil {
		return nil, err
	}
	perReplica := (heap[1].Of("heap").Stat("mean") - heap[0].Of("heap").Stat("mean")) / float64(c.IdleGroups-1)
	return measure.Numbers{
		"cpu_percent": use[1].Of("cpu").Stat("max"), "one_group_cpu_percent": use[0].Of("cpu").Stat("max"),
		"bytes_per_s": use[1].Of("bytes").Stat("mean"), "one_group_bytes_per_s": use[0].Of("bytes").Stat("mean"),
		"extra_heap_bytes": perReplica - bare[0]["heap"], "raft_heap_bytes": bare[0]["heap"],
	}, nil
}

func (c *Config) busy(cl cluster) (measure.Numbers, error) {
	if err := cl.add(0, c.BusyGroups); err != nil {
		return nil, err
	}
	a, err := cl.do(step{Op: opBusy, Clients: c.Clients, Size: c.Size, Duration: c.Duration})
	return measure.Numbers{"commits_per_s": a.Of("commits").Stat("sum")}, err
}

// The goals of Check. trafficNoise allows for the heartbeats that fall just inside or outside a
// measurement.
const (
	maxKillMs     = 300
	maxStopMs     = 500
	maxCPUPercent = 2
	maxExtraHeap  = 4000
	trafficNoise  = 1.1
)

// Check returns an error if a result of Run misses a goal. The commit rate misses its goal if the
// whole confidence interval of the ratio is below 1.
func Check(r measure.Result) error {
	var errs []error
	most := func(name string, bound float64) {
		if got, ok := r.Ours[name]; !ok || got > bound {
			errs = append(errs, fmt.Errorf("%s: %s is %s, want at most %s", r.Name, name, measure.Format(got), measure.Format(bound)))
		}
	}
	switch r.Setting["row"] {
	case Kill:
		most("max_ms", maxKillMs)
	case Stop:
		most("max_ms", maxStopMs)
	case Idle:
		most("cpu_percent", maxCPUPercent)
		most("extra_heap_bytes", maxExtraHeap)
		most("bytes_per_s", trafficNoise*r.Ours["one_group_bytes_per_s"])
	case Busy:
		if ratio := r.Ratio["commits_per_s"]; ratio.Hi < 1 {
			errs = append(errs, fmt.Errorf("%s: commits_per_s is %v times that of the baseline, want at least 1", r.Name, ratio))
		}
	}
	return errors.Join(errs...)
}
