package orderedgroup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/integration/bench/hostproc"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/internal/base/errlist"
	"github.com/raftdv/dv/ordered"
)

// The values of Config.Rows.
const (
	Large     = "large"
	Join      = "join"
	WordCount = "wordcount"
	Durable   = "durable"
)

// Config holds the settings of the benchmark. Default returns the defaults.
type Config struct {
	// Command starts a process that calls Serve.
	Command []string
	// Rows selects the measurements, and Fabric is "tcp" or "udp".
	Rows   []string
	Fabric string
	// MessageMiB, Receivers and RateMbit apply to Large, StateMiB to Join, and Batches to WordCount.
	MessageMiB, Receivers, RateMbit, StateMiB, Batches int
	// Disk, in the syntax of slowdisk.ParseModel, and the Duration of one measurement apply to Durable.
	Disk     string
	Duration time.Duration
	// Trials is the number of measurements of each system.
	Trials int
	// Dir is the parent of the members' directories. If it is empty, os.TempDir is used.
	Dir string
	// Progress receives progress messages.
	Progress func(format string, args ...any)
	// Patient makes members tolerate delays of seconds, for tests on an overloaded machine.
	Patient bool
}

// Default returns the default settings, without a Command.
func Default() Config {
	return Config{
		Rows:       []string{Large, Join, WordCount, Durable},
		Fabric:     "tcp",
		MessageMiB: 64,
		Receivers:  7,
		RateMbit:   100,
		StateMiB:   1024,
		Batches:    500,
		Disk:       "block:1ms",
		Duration:   2 * time.Second,
		Trials:     3,
		Progress:   func(string, ...any) {},
	}
}

// Validate returns an error that lists every invalid setting.
func (c *Config) Validate() error {
	var errs errlist.List
	for _, row := range c.Rows {
		errs.AddIf(!slices.Contains(Default().Rows, row),
			"row %q is unknown: use any of %s", row, strings.Join(Default().Rows, ", "))
	}
	errs.AddIf(meshFabrics[c.Fabric] == "", "fabric %q is unknown: use tcp or udp", c.Fabric)
	errs.AddIf(c.Receivers < 2 || c.Receivers >= ordered.MaxMembers,
		"%d receivers are invalid: use 2 to %d", c.Receivers, ordered.MaxMembers-1)
	errs.AddIf(min(c.MessageMiB, c.RateMbit, c.StateMiB, c.Batches, c.Trials) < 1,
		"invalid size, rate, or number of batches or trials: use 1 or more")
	return errors.Join(errs...)
}

// Run makes the measurements, and calls report for each row.
func Run(ctx context.Context, c Config, report func(measure.Result)) error {
	if err := c.Validate(); err != nil {
		return err
	}

	rows := map[string]func(context.Context) (measure.Result, error){
		Large: c.large, Join: c.join, WordCount: c.wordCount, Durable: c.durable,
	}
	return measure.Each(ctx, measure.Run{Progress: c.Progress, Report: report}, c.Rows, func(row string) ([]measure.Result, error) {
		r, err := rows[row](ctx)
		if err != nil {
			return nil, err
		}
		r.Bench, r.Setting = "ordered", map[string]any{"row": row, "fabric": c.Fabric}
		return []measure.Result{r}, nil
	})
}

// compare measures two systems in turn. The argument of one is true for the first system.
func (c *Config) compare(
	name, ours, base string,
	metrics []measure.Metric,
	one func(isOurs bool) (measure.Numbers, error),
) (measure.Result, error) {
	r, systems := measure.Result{Name: name}, []*measure.System{{Name: ours}, {Name: base}}
	err := measure.InTurn(c.Trials, slices.Clone(systems), func(_ int, s *measure.System) error {
		n, err := one(s == systems[0])
		s.Pairs = append(s.Pairs, n)
		return err
	})
	if err == nil {
		r.Compare(metrics, systems[0], systems[1])
	}
	return r, err
}

// The goals of Check.
const (
	maxLargeRatio = 1.6
	maxMemoryMiB  = 256
)

// Check returns an error if a result of Run misses a goal. A ratio misses its goal if its whole
// confidence interval does.
func Check(r measure.Result) error {
	var errs errlist.List
	want := func(ok bool, metric, goal string) {
		errs.AddIf(!ok, "%s: %s is %s for %s and %s for %s, want %s",
			r.Name, metric, measure.Format(r.Ours[metric]), r.Systems[0], measure.Format(r.Base[metric]),
			r.Systems[1], goal)
	}
	worst := func(metric string) float64 { return max(r.Ours[metric], r.Base[metric]) }
	switch r.Setting["row"] {
	case Large:
		want(r.Ratio["seconds"].Lo <= maxLargeRatio, "seconds", fmt.Sprint("a ratio of at most ", maxLargeRatio))
		want(worst("exclusions") == 0, "exclusions", "0")
	case Join:
		want(worst("peak_memory_mib") <= maxMemoryMiB, "peak_memory_mib", fmt.Sprint("at most ", maxMemoryMiB))
		want(r.Ours["second_donor"] > 0, "second_donor", "a second donor after the kill")
	case Durable:
		want(r.Ratio["writes_per_s"].Hi >= 1, "writes_per_s", "a ratio of at least 1")
	case WordCount:
		want(worst("wrong_batches") == 0, "wrong_batches", "0")
		want(r.Ours["uncoordinated_differing"] > 0, "uncoordinated_differing", "the predicted anomaly")
	}
	return errors.Join(errs...)
}

// A group holds the processes that take part in the next step.
type group []*hostproc.Process

// withGroup starts n processes, calls f, and kills them. If network is nil, they use loopback.
func (c *Config) withGroup(
	ctx context.Context,
	n int,
	network *netns.Network,
	f func(group) (measure.Numbers, error),
) (measure.Numbers, error) {
	dir, err := os.MkdirTemp(c.Dir, "raftdv-bench-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	var all group
	peers := map[fabric.MemberID]string{}
	for i := range n {
		command, listen := c.Command, hostproc.Loopback
		if network != nil {
			command, listen = hostproc.InNamespace(&network.Hosts, i, command)
		}
		p, err := hostproc.Start(ctx, command, listen)
		if err != nil {
			return nil, fmt.Errorf("start a member: %w", err)
		}
		defer p.Kill()
		all = append(all, p)
		peers[fabric.MemberID(i+1)] = "http://" + p.Addr
	}
	_, err = hostproc.Each(all, func(i int) any {
		return setup{
			ID:      fabric.MemberID(i + 1),
			Peers:   peers,
			Dir:     filepath.Join(dir, fmt.Sprint(i+1)),
			Fabric:  c.Fabric,
			Patient: c.Patient,
		}
	})
	if err != nil {
		return nil, err
	}
	return f(all)
}

// do executes the steps in order, each on all members, and returns the answers to the last.
func (g group) do(steps ...step) (a hostproc.Answers, err error) {
	for _, s := range steps {
		if a, err = hostproc.Each(g, func(int) any { return s }); err != nil {
			break
		}
	}
	return a, err
}

// open starts and adds the members that are not running yet, and waits until they form a view.
func (g group) open() (hostproc.Answers, error) {
	return g.do(step{Op: opOpen}, step{Op: opGrow, Members: len(g)}, step{Op: opConnect, Members: len(g)})
}

// openWithState forms a group whose members have the same state of size bytes. Each writes its own copy
// once it has joined, which saves a transfer for each.
func (g group) openWithState(size int) error {
	if _, err := g.do(step{Op: opState}); err != nil {
		return err
	}
	if _, err := g.open(); err != nil {
		return err
	}
	_, err := g.do(step{Op: opCaughtUp}, step{Op: opFill, Size: size})
	return err
}

// checkDigests returns an error unless all members have reported the same digest.
func checkDigests(a hostproc.Answers) error {
	if d := a.Of("digest"); slices.Min(d) != slices.Max(d) || d[0] == 0 {
		return fmt.Errorf("the members have different data: their digests begin with %.0f", d)
	}
	return nil
}
