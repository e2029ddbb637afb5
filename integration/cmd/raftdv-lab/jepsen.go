package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"

	"github.com/raftdv/dv/integration/jepsen"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/internal/cli"
)

// Jepsen's exit codes, beside 0.
const (
	exitInvalid      = 1
	exitUnknown      = 2
	exitBadArguments = 254
	exitCrashed      = 255
)

const (
	// maxRandomSeed: a seed that nobody has named is below this, and so easy to type.
	maxRandomSeed = 1_000_000
	// defaultNemesisInterval is that of Jepsen's test of etcd.
	defaultNemesisInterval = 5 * time.Second
)

// jepsenOptions are the flags of raftdv-lab jepsen and its commands.
type jepsenOptions struct {
	test                jepsen.Test
	transports          []string
	members             []int
	concurrency         string
	timeLimit, interval float64
	count               int
	resume, assert      bool
	parallel            bool
	store, table        string
	dv, stock           string
	checkSeconds        float64
	checkMemory         string
}

func newJepsenCmd() *cobra.Command {
	var o jepsenOptions
	cmd := &cobra.Command{
		Use:   "jepsen",
		Short: "Break a cluster under load as Jepsen does, and check what its clients were told",
		Long: `Jepsen starts a cluster on this machine, runs workloads on it while a nemesis breaks
members, links and disks, and checks the history. It needs no root and no SSH, and
touches no cluster of yours. Each test leaves its history, results, logs and a report
in store/<name>/<time>/. docs/jepsen.md explains workloads, faults and verdicts.

These flags are Jepsen's, or those of its test of etcd: --workload, --nemesis,
--time-limit, --rate, --concurrency, --ops-per-key, --nemesis-interval, --test-count,
--serializable. The other flags are ours, and so are the workloads lease and txn and the
nemeses one-way, bridge, flap, disk, swap, slow-disk, freeze, restore and restart.
Workloads run together, faults in turn.

--assert runs the same schedule on etcd-dv and on stock etcd, with ordinary clientv3
programs beside the workloads. The test is not valid if etcd-dv loses a session that
stock etcd keeps, fails twice as many requests, or holds needless elections.

Exit codes are Jepsen's: 0 valid, 1 not valid, 2 unknown, 254 bad arguments, 255 the
tool crashed or could not run. With both transports the verdict is that of dv.
After Ctrl-C the code is 130.`,
		Example: `  raftdv-lab jepsen --transport dv,stock --nemesis partition,kill --time-limit 60
  raftdv-lab jepsen --members 5 --nemesis all --time-limit 300
  raftdv-lab jepsen --nemesis all --time-limit 600 --assert
  raftdv-lab jepsen --workload register --nemesis partition --serializable   # not valid: see the report`,
		Args: jepsenArgs(cobra.NoArgs),
		RunE: jepsenRun(o.run),
	}
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return badArguments(err) })
	f := cmd.Flags()
	f.StringSliceVarP(&o.test.Workloads, "workload", "w", []string{"all"}, "all, or some of "+strings.Join(workload.Names(), ","))
	f.StringSliceVar(&o.test.Nemeses, "nemesis", []string{"none"}, "none, all, or some of "+strings.Join(jepsen.Nemeses(), ","))
	f.Float64Var(&o.timeLimit, "time-limit", 60, "seconds for which clients run")
	f.Float64Var(&o.interval, "nemesis-interval", 0, "mean seconds for which a fault lasts, and between two (default 5, or less so that each nemesis gets its turn)")
	f.Float64VarP(&o.test.Rate, "rate", "r", 200, "operations a second, of all clients together")
	f.StringVar(&o.concurrency, "concurrency", "2n", "clients: a number, or so many for each member as in 2n")
	f.IntVar(&o.test.OpsPerKey, "ops-per-key", 200, "operations on a register, a set or a group of keys, until the next one is begun")
	f.BoolVar(&o.test.Serializable, "serializable", false, "members answer reads alone, and so with stale values at times")
	f.IntVar(&o.count, "test-count", 1, "how many tests to run, each with the next seed")
	f.Uint64Var(&o.test.Seed, "seed", 0, "what the schedule of faults follows from (default: a new one)")
	f.StringSliceVar(&o.transports, "transport", []string{jepsen.DV}, "dv, stock, or both, with the same schedule")
	f.BoolVar(&o.parallel, "parallel", false, "run both transports at the same time, not one after the other; needs a CPU for each")
	f.BoolVar(&o.test.Availability, "availability", false, "turn authentication on, and count the failed requests and lost sessions of ordinary clients")
	f.BoolVar(&o.assert, "assert", false, "fail if etcd-dv is less available than stock etcd; implies --availability and --transport dv,stock")
	f.IntSliceVar(&o.members, "members", []int{3}, "sizes of the cluster, 3 to 9")
	f.BoolVar(&o.resume, "resume", false, "do not run again what the store has with the same flags, seed and programs")
	f.StringVar(&o.table, "table", "", "file to write the closing table to")
	o.addRunFlags(f)
	cmd.AddCommand(o.newCheckCmd(), o.newReplayCmd(), o.newServeCmd(), &cobra.Command{
		Use: "inside DIR", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return jepsen.RunInNamespace(cmd.Context(), args[0], cmd.OutOrStdout())
		},
	})
	return cmd
}

func (o *jepsenOptions) addRunFlags(f *pflag.FlagSet) {
	f.StringVar(&o.dv, "dv", "", "etcd-dv (default: the one beside this program)")
	f.StringVar(&o.stock, "stock", "", "stock etcd (default: the etcd beside this program)")
	o.addStoreFlag(f)
	o.addCheckFlags(f)
}

func (o *jepsenOptions) addStoreFlag(f *pflag.FlagSet) {
	f.StringVar(&o.store, "store", "store", "folder of the tests")
}

func (o *jepsenOptions) addCheckFlags(f *pflag.FlagSet) {
	f.Float64Var(&o.checkSeconds, "check-time", 120, "seconds that the checkers of a test may take; what is left is unknown")
	f.StringVar(&o.checkMemory, "check-memory", "2GiB", "memory that they may take, likewise")
}

func badArguments(err error) error {
	if err == nil {
		return nil
	}
	return cli.Exit(exitBadArguments, err)
}

func jepsenArgs(check cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error { return badArguments(check(cmd, args)) }
}

// jepsenRun gives errors and panics their exit code: 1 and 2, which they would have, are verdicts.
func jepsenRun(run func(*cobra.Command, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) (err error) {
		defer func() {
			if p := recover(); p != nil {
				err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
			}
			if err != nil && !errors.As(err, new(cli.ExitError)) && cmd.Context().Err() == nil {
				err = cli.Exit(exitCrashed, err)
			}
		}()
		return run(cmd, args)
	}
}

func fromSeconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

func (o *jepsenOptions) limits() (jepsen.Limits, error) {
	memory, err := humanize.ParseBytes(o.checkMemory)
	if err != nil {
		return jepsen.Limits{}, badArguments(fmt.Errorf("--check-memory=%s: use a size such as 2GiB", o.checkMemory))
	}
	if fromSeconds(o.checkSeconds) <= 0 {
		return jepsen.Limits{}, badArguments(fmt.Errorf("--check-time=%v: use more than 0 seconds", o.checkSeconds))
	}
	return jepsen.Limits{Time: fromSeconds(o.checkSeconds), Memory: memory}, nil
}

// plan returns the tests in groups that have one schedule.
func (o *jepsenOptions) plan() (groups [][]*jepsen.Test, err error) {
	base := o.test
	if slices.Equal(base.Workloads, []string{"all"}) {
		base.Workloads = workload.Names()
	}
	if slices.Equal(base.Nemeses, []string{"all"}) {
		base.Nemeses = jepsen.Nemeses()
	} else if slices.Equal(base.Nemeses, []string{"none"}) {
		base.Nemeses = nil
	}
	if base.TimeLimit, base.Interval = fromSeconds(o.timeLimit), fromSeconds(o.interval); o.interval == 0 {
		base.Interval = min(defaultNemesisInterval, base.TimeLimit/time.Duration(max(jepsen.IntervalsPerRound(base.Nemeses), 2))).Truncate(100 * time.Millisecond)
	}
	number, each := strings.CutSuffix(o.concurrency, "n")
	clients, err := strconv.ParseInt(number, 10, 32)
	switch {
	case err != nil:
		return nil, fmt.Errorf("--concurrency=%s: use a number, or one with n behind it for so many for each member", o.concurrency)
	case o.count < 1 || len(o.members) == 0 || len(o.transports) == 0:
		return nil, errors.New("there is no test to run: --test-count, --members and --transport need one at least")
	case len(o.transports) > 2 || len(o.transports) == 2 && o.transports[0] == o.transports[1]:
		return nil, errors.New("--transport: name each once")
	}
	for _, base.Members = range o.members {
		if base.Concurrency = int(clients); each {
			base.Concurrency *= base.Members
		}
		for i := range uint64(o.count) {
			var group []*jepsen.Test
			for _, transport := range o.transports {
				t := base
				t.Transport, t.Seed = transport, base.Seed+i
				if err := t.Validate(); err != nil {
					return nil, err
				}
				if err := t.Plan(); err != nil {
					return nil, err
				}
				group = append(group, &t)
			}
			groups = append(groups, group)
		}
	}
	return groups, nil
}

func (o *jepsenOptions) run(cmd *cobra.Command, _ []string) error {
	if !cmd.Flags().Changed("seed") {
		if o.resume {
			return badArguments(errors.New("--resume: name the --seed to go on with"))
		}
		o.test.Seed = rand.Uint64N(maxRandomSeed)
	}
	if o.assert {
		if cmd.Flags().Changed("transport") && len(o.transports) != 2 {
			return badArguments(errors.New("--assert compares both transports: leave --transport out, or name both"))
		} else if len(o.transports) != 2 {
			o.transports = []string{jepsen.DV, jepsen.Stock}
		}
		o.test.Availability = true
	}
	groups, err := o.plan()
	if err != nil {
		return badArguments(err)
	}
	return o.runAll(cmd.Context(), cmd.OutOrStdout(), groups)
}

// findBinaries tells the tests what they run.
func (o *jepsenOptions) findBinaries(out io.Writer, tests []*jepsen.Test) (err error) {
	binaries := map[string]jepsen.Binary{}
	for _, t := range tests {
		before := t.Binaries // of a test that is replayed
		t.Binaries = binaries
		for _, transport := range t.Transports() {
			path, name, target := o.dv, "etcd-dv", "build"
			if transport == jepsen.Stock {
				path, name, target = o.stock, "etcd", "stock"
			}
			if binaries[transport].Path != "" {
				continue
			}
			if path = cmp.Or(path, before[transport].Path); path == "" {
				if path, err = siblingBinary(name); err != nil {
					return fmt.Errorf("there is no %s beside this program: build it with make %s, or name it with --%s", name, target, transport)
				}
			}
			if path, err = filepath.Abs(path); err == nil {
				_, err = exec.LookPath(path)
			}
			if err == nil {
				binaries[transport], err = jepsen.NewBinary(path)
			}
			if err != nil {
				return fmt.Errorf("--%s: %w", transport, err)
			}
			if was := before[transport].SHA256; was != "" && was != binaries[transport].SHA256 {
				fmt.Fprintf(out, "%s is not the program with which the test ran before\n", path)
			}
		}
	}
	return nil
}

func (o *jepsenOptions) runAll(ctx context.Context, out io.Writer, groups [][]*jepsen.Test) error {
	limits, err := o.limits()
	if err != nil {
		return err
	}
	if err := o.findBinaries(out, slices.Concat(groups...)); err != nil {
		return badArguments(err)
	}
	var entries []jepsen.Entry
	var asserted []workload.Result
	for _, group := range groups {
		at, together := time.Now(), 1
		if o.parallel {
			together = len(group)
		}
		var done []jepsen.Entry
		for batch := range slices.Chunk(group, together) {
			more, err := o.runBatch(ctx, out, batch, at, limits)
			if err != nil {
				return err
			}
			done = append(done, more...)
		}
		if entries = append(entries, done...); o.assert {
			dv := slices.IndexFunc(group, func(t *jepsen.Test) bool { return t.Transport == jepsen.DV })
			asserted = append(asserted, jepsen.Assert(group[dv], done[dv].Results, done[1-dv].Results))
		}
	}
	var table strings.Builder
	jepsen.WriteTable(&table, jepsen.Compare(entries))
	if groups[0][0].Availability {
		fmt.Fprintln(&table)
		jepsen.WriteTable(&table, jepsen.CompareAvailability(entries))
	}
	fmt.Fprint(out, &table)
	jepsen.WriteResults(out, asserted...)
	if o.table != "" {
		if err := os.WriteFile(o.table, []byte(table.String()), 0o644); err != nil {
			return err
		}
	}
	return verdictOf(entries, asserted...)
}

// runBatch runs tests at the same time, and returns their entries in the same order. It checks the histories only when
// all clusters have stopped, because the checkers would take the CPU away from a cluster.
func (o *jepsenOptions) runBatch(ctx context.Context, out io.Writer, tests []*jepsen.Test, at time.Time, limits jepsen.Limits) ([]jepsen.Entry, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	store, entries := jepsen.Store(o.store), make([]jepsen.Entry, len(tests))
	for i, t := range tests {
		fmt.Fprintln(out, t.Command())
		if o.resume {
			entries[i], _ = store.FindCompleted(t)
		}
		if entries[i].Results == nil {
			if entries[i].Dir, err = store.Create(t, at); err != nil {
				return nil, err
			}
		}
	}
	running, runCtx := errgroup.WithContext(ctx)
	var mu sync.Mutex
	for i, e := range entries {
		log := &lineWriter{mu: &mu, out: out}
		if len(tests) > 1 {
			log.prefix = fmt.Sprintf("%-5s  ", tests[i].Transport)
		}
		if e.Results == nil {
			running.Go(func() error { return jepsen.Run(runCtx, e.Dir, []string{self, "jepsen", "inside"}, log) })
		}
	}
	if err := running.Wait(); err != nil {
		return nil, err
	}
	for i, e := range entries {
		if e.Results == nil {
			if entries[i], err = jepsen.Check(ctx, e.Dir, limits); err != nil {
				return nil, err
			}
		}
		writeEntry(out, entries[i])
	}
	return entries, nil
}

// A lineWriter writes whole lines to an output that it shares with others, each line behind a prefix.
type lineWriter struct {
	mu      *sync.Mutex // guards out
	out     io.Writer
	prefix  string
	partial string
}

func (w *lineWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for w.partial += string(b); ; {
		line, rest, found := strings.Cut(w.partial, "\n")
		if !found {
			return len(b), nil
		}
		w.partial = rest
		if _, err := fmt.Fprintln(w.out, w.prefix+line); err != nil {
			return 0, err
		}
	}
}

func writeEntry(out io.Writer, e jepsen.Entry) {
	jepsen.WriteResults(out, e.Results.Checkers...)
	fmt.Fprintf(out, "%s: %s\n\n", e.Results.Verdict, filepath.Join(e.Dir, jepsen.ReportFile))
}

// verdictOf is the worst of the tests of dv, or of all if there is none, and of the comparisons with stock etcd.
func verdictOf(entries []jepsen.Entry, asserted ...workload.Result) error {
	availability := workload.Valid
	for _, r := range asserted {
		availability = max(availability, r.Verdict)
	}
	if ours := slices.DeleteFunc(slices.Clone(entries), func(e jepsen.Entry) bool { return e.Test.Transport != jepsen.DV }); len(ours) > 0 {
		entries = ours
	}
	worst := slices.MaxFunc(entries, func(a, b jepsen.Entry) int { return int(a.Results.Verdict - b.Results.Verdict) })
	switch report := filepath.Join(worst.Dir, jepsen.ReportFile); {
	case worst.Results.Verdict == workload.Invalid:
		return cli.Exit(exitInvalid, fmt.Errorf("the history is not valid: see %s", report))
	case availability == workload.Invalid:
		return cli.Exit(exitInvalid, errors.New("etcd-dv is less available than stock etcd: see the findings above"))
	case worst.Results.Verdict == workload.Unknown:
		return cli.Exit(exitUnknown, fmt.Errorf("whether the history is valid is unknown: see %s", report))
	case availability == workload.Unknown:
		return cli.Exit(exitUnknown, errors.New("whether etcd-dv is as available as stock etcd is unknown: see the findings above"))
	}
	return nil
}
