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
	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/integration/storm/presets"
	"github.com/raftdv/dv/internal/dev/fingerprint"
	"github.com/raftdv/dv/internal/ops/cli"
)

// These exit codes match those of Jepsen.
const (
	exitInvalid = 1
	exitUnknown = 2
	exitCrashed = 255
)

const (
	// maxRandomSeed bounds a randomly chosen seed, so that the seed is easy to type.
	maxRandomSeed = 1_000_000
	// defaultNemesisInterval is the time between faults that Jepsen's own etcd test uses.
	defaultNemesisInterval = 5 * time.Second
)

// jepsenOptions holds the flags of "raftdv-lab jepsen" and its subcommands.
type jepsenOptions struct {
	test                jepsen.Test
	transports          []string
	members             []int
	concurrency         string
	timeLimit, interval float64
	count               int
	resume, assert      bool
	parallel            bool
	scenario, where     string
	store, table        string
	dv, stock           string
	checkSeconds        float64
	checkMemory         string
	existing            existing.Config
	faults              string
}

func newJepsenCmd() *cobra.Command {
	var o jepsenOptions
	cmd := &cobra.Command{
		Use:   "jepsen" + memberFlagsUsage,
		Short: "Run Jepsen-style fault tests and check the clients' histories",
		Long: `Jepsen starts a local cluster, runs workloads against it while a nemesis injects process,
network and disk faults, and checks the resulting history. The workloads run concurrently,
and the faults occur one at a time. The command needs neither root nor SSH. Each test
stores its history, results, logs and report in store/<name>/<time>/. See
docs/research/jepsen.md for the workloads, faults and verdicts.

With --endpoints, it tests a cluster that is already running. You inject the faults yourself,
or pass commands for them with --faults. It writes only below a new prefix in raftdv-lab/ and
stops at half of the quota. It repairs its faults and removes its keys and leases, also after
Ctrl-C. With --shared, nemeses spare a majority. The flags for TLS and users are those of
etcdctl.

These flags have the same meaning as in Jepsen and its etcd test: --workload, --nemesis,
--time-limit, --rate, --concurrency, --ops-per-key, --nemesis-interval, --test-count and
--serializable. The other flags are specific to this tool, as are the workloads lease and
txn and the nemeses short-pause, one-way, bridge, flap, disk, swap, slow-disk, freeze,
defragment, restore and restart.

Flags after -- and ETCD_* variables go to the members, but --dv-* flags only to etcd-dv. They
override the tool's own, and the report lists them. Addresses and directories cannot be set.

With --scenario, the cluster and its faults, which may overlap, come from a file in the format
of raftdv-lab storm. Each cell of its matrix is one test. See docs/research/scenarios.md.

With --assert, the same fault schedule runs on etcd-dv and on stock etcd, with ordinary
clientv3 applications in addition to the workloads. The test is invalid if etcd-dv loses a
session that stock etcd keeps, fails clearly more requests, or holds unnecessary elections.

The exit codes match those of Jepsen: 0 valid, 1 invalid, 2 unknown, and 255 if the tool
crashed or could not run. If both transports run, the verdict of dv determines the exit
code. It is 64 for a wrong command line, and 130 after Ctrl-C.`,
		Example: `  raftdv-lab jepsen --transport dv,stock --nemesis partition,kill --time-limit 60
  raftdv-lab jepsen --members 5 --nemesis all --time-limit 300 -- --dv-delivery=ordered
  raftdv-lab jepsen --nemesis all --time-limit 600 --assert
  raftdv-lab jepsen --scenario split-and-pause --where transport=dv
  raftdv-lab jepsen --endpoints https://etcd1:2379,https://etcd2:2379,https://etcd3:2379 --cacert ca.crt
  raftdv-lab jepsen --workload register --nemesis partition --serializable   # finds stale reads`,
		Args: onlyMemberFlags,
		RunE: jepsenRun(o.run),
	}
	cmd.SetFlagErrorFunc(jepsenFlagError)
	f := cmd.Flags()
	f.StringSliceVarP(&o.test.Workloads, "workload", "w", []string{"all"},
		"workloads to run: all, or any of "+strings.Join(workload.Names(), ","))
	f.StringSliceVar(&o.test.Nemeses, "nemesis", []string{"none"},
		"faults to inject: none, all, presets of scenarios, or any of "+strings.Join(jepsen.Nemeses(), ","))
	f.StringVar(&o.scenario, "scenario", "", "file or shipped scenario whose timeline replaces the nemeses")
	f.StringVar(&o.where, "where", "", "cells of the scenario to test, like 'transport=dv and rtt=30ms' (default: all)")
	f.Float64Var(&o.timeLimit, "time-limit", 60, "duration of the workloads in seconds")
	f.Float64Var(&o.interval, "nemesis-interval", 0,
		"mean duration of a fault, and of the pause between faults, in seconds (default 5, or less if needed to run every nemesis)")
	f.Float64VarP(&o.test.Rate, "rate", "r", 200, "total operations per second")
	f.StringVar(&o.concurrency, "concurrency", "2n", "number of clients; the suffix n multiplies it by the number of members")
	f.IntVar(&o.test.OpsPerKey, "ops-per-key", 200, "number of operations on a register, set or key group before moving on to the next")
	f.BoolVar(&o.test.Serializable, "serializable", false, "use serializable reads, which may return stale values")
	f.IntVar(&o.count, "test-count", 1, "number of tests to run, with consecutive seeds")
	f.Uint64Var(&o.test.Seed, "seed", 0, "seed of the fault schedule (default: random)")
	f.StringSliceVar(&o.transports, "transport", []string{jepsen.DV}, "transports to test with the same schedule: dv, stock, or both")
	f.BoolVar(&o.parallel, "parallel", false, "run both transports at the same time; needs a CPU for each")
	f.BoolVar(&o.test.Availability, "availability", false,
		"enable authentication, and count the failed requests and lost sessions of ordinary clients")
	f.BoolVar(&o.assert, "assert", false,
		"fail if etcd-dv is less available than stock etcd; implies --availability and --transport dv,stock")
	f.IntSliceVar(&o.members, "members", []int{3}, "cluster sizes, from 3 to 9")
	f.IntSliceVar(&o.test.Priorities, "priorities", nil, "leader priorities of the first members, like 10,0,-10 (default: 0 for each)")
	f.BoolVar(&o.resume, "resume", false, "skip tests that the store already has with the same flags, seed and binaries")
	f.StringVar(&o.table, "table", "", "file to which to write the summary table")
	addExistingFlags(f, &o.existing)
	f.StringVar(&o.faults, "faults", "", faultsUsage)
	o.addRunFlags(f)

	cli.Complete(cmd, "workload", append(workload.Names(), "all")...)
	cli.Complete(cmd, "nemesis", append(presets.Names(), "all")...)
	cli.Complete(cmd, "transport", jepsen.DV, jepsen.Stock)
	cobra.CheckErr(cmd.RegisterFlagCompletionFunc("scenario", completeScenario))

	cmd.AddCommand(o.newCheckCmd(), o.newReplayCmd(), o.newServeCmd(), newPairsCmd(), &cobra.Command{
		Use: "inside DIR", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return jepsen.RunInNamespace(cmd.Context(), args[0], cmd.OutOrStdout())
		},
	})
	return cmd
}

func (o *jepsenOptions) addRunFlags(f *pflag.FlagSet) {
	o.addBinaryFlags(f)
	o.addStoreFlag(f)
	o.addCheckFlags(f)
}

func (o *jepsenOptions) addBinaryFlags(f *pflag.FlagSet) {
	f.StringVar(&o.dv, "dv", "", "path of etcd-dv (default: next to this binary)")
	f.StringVar(&o.stock, "stock", "", "path of stock etcd (default: next to this binary)")
}

func (o *jepsenOptions) addStoreFlag(f *pflag.FlagSet) {
	f.StringVar(&o.store, "store", "store", "directory that holds the test results")
}

func (o *jepsenOptions) addCheckFlags(f *pflag.FlagSet) {
	f.Float64Var(&o.checkSeconds, "check-time", 120,
		"time limit in seconds for the checkers of one test; unfinished checkers report unknown")
	f.StringVar(&o.checkMemory, "check-memory", "2GiB", "memory limit for the checkers of one test; checkers that exceed it report unknown")
}

// jepsenRun wraps run so that errors and panics exit with exitCrashed. They would otherwise exit
// with 1 or 2, which are reserved for verdicts.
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

		// A stored history can come from an existing cluster too.
		escapeOutput(cmd)
		return run(cmd, args)
	}
}

func fromSeconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

func (o *jepsenOptions) limits() (jepsen.Limits, error) {
	memory, err := humanize.ParseBytes(o.checkMemory)
	if err != nil {
		return jepsen.Limits{}, cli.Usage(fmt.Errorf("invalid --check-memory=%s: use a size such as 2GiB", o.checkMemory))
	}
	if fromSeconds(o.checkSeconds) <= 0 {
		return jepsen.Limits{}, cli.Usage(fmt.Errorf("invalid --check-time=%v: must be more than 0 seconds", o.checkSeconds))
	}
	return jepsen.Limits{Time: fromSeconds(o.checkSeconds), Memory: memory}, nil
}

// clients returns the number of clients for a cluster of the given size.
func (o *jepsenOptions) clients(members int) (int, error) {
	number, perMember := strings.CutSuffix(o.concurrency, "n")
	clients, err := strconv.ParseInt(number, 10, 32)
	if err != nil {
		return 0, fmt.Errorf("invalid --concurrency=%s: use a number of clients, or a number per member such as 2n",
			o.concurrency)
	}

	if perMember {
		return int(clients) * members, nil
	}
	return int(clients), nil
}

// setNemeses sets the nemeses of t and their timing. The argument all is the meaning of --nemesis=all.
func (o *jepsenOptions) setNemeses(t *jepsen.Test, all []string) {
	if slices.Equal(t.Nemeses, []string{"all"}) {
		t.Nemeses = all
	} else if slices.Equal(t.Nemeses, []string{"none"}) {
		t.Nemeses = nil
	}

	t.TimeLimit = fromSeconds(o.timeLimit)
	t.Interval = fromSeconds(o.interval)
	if o.interval == 0 {
		intervals := max(jepsen.IntervalsPerRound(t.Nemeses), 2)
		longest := t.TimeLimit / time.Duration(intervals)
		t.Interval = min(defaultNemesisInterval, longest).Truncate(100 * time.Millisecond)
	}
}

// plan returns the tests to run, in groups that share a fault schedule.
func (o *jepsenOptions) plan(flags jepsen.Flags) (groups [][]*jepsen.Test, err error) {
	base := o.test
	onlyDV := len(flags.ExcludingStock()) > 0
	all := slices.DeleteFunc(jepsen.Nemeses(), func(name string) bool { return onlyDV && name == "swap" })
	o.setNemeses(&base, all)

	switch {
	case o.count < 1 || len(o.members) == 0 || len(o.transports) == 0:
		return nil, errors.New("no tests to run: --test-count must be positive, and --members and --transport must not be empty")
	case len(o.transports) > 2 || len(o.transports) == 2 && o.transports[0] == o.transports[1]:
		return nil, errors.New("--transport: list each transport only once")
	}
	for _, base.Members = range o.members {
		if base.Concurrency, err = o.clients(base.Members); err != nil {
			return nil, err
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

func (o *jepsenOptions) run(cmd *cobra.Command, args []string) error {
	if err := checkExistingConflicts(cmd, args); err != nil {
		return cli.Usage(err)
	}
	if err := checkScenarioConflicts(cmd); err != nil {
		return cli.Usage(err)
	}

	if !cmd.Flags().Changed("seed") {
		if o.resume {
			return cli.Usage(errors.New("--resume requires the --seed of the run to resume"))
		}
		o.test.Seed = rand.Uint64N(maxRandomSeed)
	}
	if o.assert {
		if cmd.Flags().Changed("transport") && len(o.transports) != 2 {
			return cli.Usage(errors.New("--assert compares both transports: omit --transport, or list both"))
		} else if len(o.transports) != 2 {
			o.transports = []string{jepsen.DV, jepsen.Stock}
		}
		o.test.Availability = true
	}
	if slices.Equal(o.test.Workloads, []string{"all"}) {
		o.test.Workloads = workload.Names()
	}

	if cmd.Flags().Changed("endpoints") {
		return o.runExisting(cmd)
	}
	flags, err := takeMemberFlags(cmd, args)
	if err != nil {
		return err
	}

	var groups [][]*jepsen.Test
	if cmd.Flags().Changed("scenario") {
		groups, err = o.planScenario(cmd.OutOrStdout(), flags)
	} else {
		groups, err = o.plan(flags)
	}
	if err != nil {
		return cli.Usage(err)
	}
	if err := setMemberFlags(slices.Concat(groups...), flags); err != nil {
		return cli.Usage(err)
	}
	return o.runAll(cmd.Context(), cmd.OutOrStdout(), groups)
}

// findBinaries locates the server binaries, and records them and this program in each test.
func (o *jepsenOptions) findBinaries(out io.Writer, tests []*jepsen.Test) error {
	lab, err := fingerprint.Self()
	if err != nil {
		return err
	}

	binaries := map[string]jepsen.Binary{}
	for _, t := range tests {
		before := t.Binaries // set only if the test is being replayed
		t.Binaries = binaries
		t.Lab = lab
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
					return fmt.Errorf("%s not found next to this binary: build it with make %s, or pass its path with --%s",
						name, target, transport)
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
				fmt.Fprintf(out, "warning: %s differs from the binary that the original test used\n", path)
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

	tests := slices.Concat(groups...)
	for _, t := range tests {
		if err := t.CheckMachine(); err != nil {
			return err
		}
	}
	if err := o.findBinaries(out, tests); err != nil {
		return cli.Usage(err)
	}
	if err := tryMemberFlags(ctx, tests); err != nil {
		return err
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
		if o.resume {
			if err := jepsen.Relate(done); err != nil {
				return err
			}
		}
		if entries = append(entries, done...); o.assert {
			dv := slices.IndexFunc(group, func(t *jepsen.Test) bool { return t.Transport == jepsen.DV })
			asserted = append(asserted, jepsen.Assert(group[dv], done[dv].Results, done[1-dv].Results))
		}
	}
	err = o.writeTables(out, entries)
	jepsen.WriteResults(out, asserted...)
	if err != nil {
		return err
	}
	return verdictOf(entries, asserted...)
}

// writeTables prints the tables that summarize the tests, and writes them to the file of --table.
func (o *jepsenOptions) writeTables(out io.Writer, entries []jepsen.Entry) error {
	var table strings.Builder
	jepsen.WriteTable(&table, jepsen.Compare(entries))
	if t := entries[0].Test; t.Scenario != nil && t.Existing == nil {
		fmt.Fprintln(&table)
		jepsen.WriteTable(&table, jepsen.CellFlags(entries))
	}
	if entries[0].Test.Availability {
		fmt.Fprintln(&table)
		jepsen.WriteTable(&table, jepsen.CompareAvailability(entries))
	}

	fmt.Fprint(out, &table)
	if o.table == "" {
		return nil
	}
	return os.WriteFile(o.table, []byte(table.String()), 0o644)
}

// runBatch runs tests concurrently and returns their entries in the same order. It checks the
// histories only after all clusters have stopped, because the checkers would compete with a cluster
// for CPU time.
func (o *jepsenOptions) runBatch(
	ctx context.Context,
	out io.Writer,
	tests []*jepsen.Test,
	at time.Time,
	limits jepsen.Limits,
) ([]jepsen.Entry, error) {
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
			if err := tests[i].CheckBinaries(); err != nil {
				return nil, err
			}
			if entries[i], err = jepsen.Check(ctx, e.Dir, limits); err != nil {
				return nil, err
			}
		}
		writeEntry(out, entries[i])
	}
	return entries, nil
}

// A lineWriter adds a prefix to each line and writes only complete lines, so that several
// lineWriters can share one output.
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
	if !e.Results.Complete {
		fmt.Fprintln(out, "The results are incomplete: the test was interrupted, or its history exceeds the check's limits.")
	}
	fmt.Fprintf(out, "%s: %s\n\n", e.Results.Verdict, filepath.Join(e.Dir, jepsen.ReportFile))
}

// verdictOf returns the exit error for the worst verdict, or nil if all are valid. It considers the
// comparisons with stock etcd and the tests of etcd-dv, or all tests if none ran etcd-dv.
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
		return cli.Exit(exitInvalid, fmt.Errorf("the checkers found anomalies in the recorded history: see %s", report))
	case availability == workload.Invalid:
		return cli.Exit(exitInvalid, errors.New("etcd-dv is less available than stock etcd: see the findings above"))
	case worst.Results.Verdict == workload.Unknown:
		return cli.Exit(exitUnknown, fmt.Errorf("the checkers could not decide whether the history is valid: see %s", report))
	case availability == workload.Unknown:
		return cli.Exit(exitUnknown, errors.New("the comparison of availability with stock etcd is inconclusive: see the findings above"))
	}
	return nil
}
