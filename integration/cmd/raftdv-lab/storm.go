package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/integration/bench/clusterbench"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/storm"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/ops/cli"
)

// Exit codes of "raftdv-lab storm".
const (
	exitViolated   = 1
	exitIncomplete = 3
)

// defaultRealSeeds is the number of trials per cell on real processes, unless --seeds is set.
const defaultRealSeeds = 3

// stormOptions holds the flags of "raftdv-lab storm".
type stormOptions struct {
	dir     string
	jobs    int
	shard   string
	explain bool
	dry     bool
	schema  bool
	real    bool
	where   string
	seeds   uint64
	stock   string
	dv      string
}

func newStormCmd() *cobra.Command {
	var o stormOptions
	cmd := &cobra.Command{
		Use:   "storm FILE|NAME",
		Short: "Run an election experiment from a scenario",
		Long: `Storm runs a scenario in the simulator, or with --real on real processes. A scenario has a
timeline of faults, a matrix of values to sweep, a number of seeds, and optionally
expectations. Storm runs every combination of values with every seed. Start with
docs/tutorials/experiment.md; docs/research/scenarios.md describes the format.

The argument is a file or, if there is none, the name of a shipped scenario.

Results are written to --dir, by default runs/NAME. Trials that have a result there are not
repeated, and the report shows the simulated and the real ones side by side. A run cannot be
resumed after its scenario or its binaries have changed.

Exit codes:
  0   all expectations hold
  1   an expectation is violated, or a trial has failed for more than the lack of a leader
  3   the run is incomplete, or inconclusive because a fault had no effect
  64  the command line or the scenario is invalid, or the scenario cannot be run this way`,
		Example: `  raftdv-lab storm crashing-leader
  raftdv-lab storm pausing-leader --real --where=transport=dv,suspect_after=400ms
  raftdv-lab storm three-rounds --explain
  raftdv-lab storm three-rounds --dry-run                       # estimate the running time
  raftdv-lab storm spec.yaml --shard=2/4 --dir=part2            # on one of four machines
  raftdv-lab storm merge --dir=whole part1 part2 part3 part4
  raftdv-lab storm replay runs/three-rounds 4711                # repeat one trial
  raftdv-lab storm compare runs/stock runs/dv                   # compare paired trials
  raftdv-lab storm plot runs/pausing-leader --metric=terms.max --out=terms.svg`,
		Args: func(cmd *cobra.Command, args []string) error {
			if o.schema {
				return cobra.NoArgs(cmd, args)
			}
			return cobra.ExactArgs(1)(cmd, args)
		},
		ValidArgsFunction: completeScenario,
		RunE:              func(cmd *cobra.Command, args []string) error { return o.run(cmd, args) },
	}
	f := cmd.Flags()
	f.StringVar(&o.dir, "dir", "", "directory for the results (default runs/NAME)")
	f.IntVar(&o.jobs, "jobs", runtime.NumCPU(), "number of worker processes")
	f.StringVar(&o.shard, "shard", "", "run only shard i of n, written i/n; auto/n takes i from a Kubernetes indexed job or a Slurm array")
	f.BoolVar(&o.explain, "explain", false, "describe the scenario without running it")
	f.BoolVar(&o.dry, "dry-run", false, "print the number of trials and estimate their running time from a sample")
	f.BoolVar(&o.real, "real", false,
		"run real etcd-dv and stock etcd processes; rtt, loss and faults of links need root")
	f.StringVar(&o.where, "where", "", whereUsage)
	f.Uint64Var(&o.seeds, "seeds", 0,
		fmt.Sprintf("run only this many of each cell's seeds (default: all, or %d with --real)", defaultRealSeeds))
	f.StringVar(&o.stock, "stock", "", "with --real, the path of stock etcd (default: next to this binary, or else built from source)")
	f.StringVar(&o.dv, "dv", "", "with --real, the path of etcd-dv (default: next to this binary)")
	f.BoolVar(&o.schema, "schema", false, "print the JSON schema of scenarios")
	cmd.AddCommand(newStormMergeCmd(), newStormReplayCmd(), newStormReportCmd(), newStormCompareCmd(),
		newStormPlotCmd(), newStormWorkerCmd())
	return cmd
}

func (o *stormOptions) run(cmd *cobra.Command, args []string) error {
	out := cmd.OutOrStdout()
	if o.schema {
		_, err := out.Write(storm.Schema())
		return err
	}
	s, err := readSpec(args[0])
	if err != nil {
		return err
	}
	shard, err := parseShard(o.shard)
	if err != nil {
		return cli.Usage(err)
	}
	if o.jobs < 1 {
		return cli.Usage(fmt.Errorf("invalid --jobs=%d: must be at least 1", o.jobs))
	}
	if o.explain {
		return s.Explain(out)
	}

	selection, err := o.selection(s)
	if err != nil {
		return cli.Usage(err)
	}
	if o.dry {
		return o.dryRun(cmd, s, selection)
	}

	o.dir = cmp.Or(o.dir, filepath.Join("runs", s.Name))
	abandoned, stop := afterSecondInterrupt(cmd.ErrOrStderr())
	defer stop()
	workers, err := o.prepare(abandoned, cmd, s, shard)
	if err != nil {
		return cli.Exit(exitIncomplete, err)
	}
	if o.real {
		o.jobs = 1 // Concurrent clusters would disturb each other's timing.
	}

	p := newStormProgress(cmd.ErrOrStderr())
	err = s.Run(cmd.Context(), storm.RunConfig{
		Dir:       o.dir,
		Selection: selection,
		Shard:     shard,
		Jobs:      o.jobs,
		New:       workers,
		Progress:  p.show,
	})
	p.end()
	if err != nil && !errors.Is(err, storm.ErrLocked) {
		// The report shows the trials that are done. The first error determines the exit code.
		_ = reportStorm(io.Discard, s, o.dir, false)
	}
	if errors.Is(err, storm.ErrInterrupted) {
		err = fmt.Errorf("%w: run the same command to resume", err)
	}
	if err != nil {
		return cli.Exit(exitIncomplete, err)
	}
	if shard.N > 1 {
		fmt.Fprintf(out, "shard %s is complete in %s. Combine all shards with \"raftdv-lab storm merge\".\n", o.shard, o.dir)
		return nil
	}
	return reportStorm(out, s, o.dir, false)
}

// afterSecondInterrupt returns a context that is canceled by the second Ctrl-C, which would otherwise end the process
// before it has written its report. The third one does.
func afterSecondInterrupt(w io.Writer) (context.Context, context.CancelFunc) {
	const wanted = 2
	interrupts := make(chan os.Signal, wanted)
	signal.Notify(interrupts, os.Interrupt)

	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		defer cancel()
		defer signal.Stop(interrupts)
		if chans.Await(ctx, interrupts) {
			fmt.Fprintln(w, "\nStopping. Press Ctrl-C again to abandon the trials in progress.")
			chans.Await(ctx, interrupts)
		}
	}()
	return ctx, cancel
}

// selection returns the trials that the flags select, or an error if they cannot be run.
func (o *stormOptions) selection(s *storm.Spec) (storm.Selection, error) {
	where, err := parseWhere(s, o.where)
	selection := storm.Selection{Side: sideOf(o.real), Where: where, Seeds: cmp.Or(o.seeds, s.Seeds)}
	if o.real {
		selection.Seeds = cmp.Or(o.seeds, min(defaultRealSeeds, s.Seeds))
	}

	namesBinaries := o.stock != "" || o.dv != ""
	selectsPart := o.real || o.where != "" || o.seeds != 0
	switch {
	case err != nil:
		return selection, err
	case namesBinaries && !o.real:
		return selection, errors.New("--stock and --dv require --real")
	case selectsPart && o.shard != "":
		return selection, errors.New("--shard divides all simulated trials: omit --real, --where and --seeds")
	case o.seeds > s.Seeds:
		return selection, fmt.Errorf("--seeds=%d exceeds the scenario's %d: raise seeds.count in it", o.seeds, s.Seeds)
	}
	return selection, s.CheckSupported(selection)
}

func sideOf(isReal bool) storm.Side {
	if isReal {
		return storm.Real
	}
	return storm.Simulated
}

// prepare creates the directory of the run, or checks that the run in it can be resumed. It returns a
// constructor for workers, which use the simulator or real processes. The simulations end when ctx is done.
func (o *stormOptions) prepare(
	ctx context.Context, cmd *cobra.Command, s *storm.Spec, h storm.Shard,
) (func() (storm.Runner, error), error) {
	if !o.real {
		return stormWorkers(ctx, s), s.Create(o.dir, h)
	}

	p := clusterbench.Programs{Stock: o.stock, DV: o.dv, Progress: measure.Progress(cmd.ErrOrStderr())}
	if err := findBinaries(cmd.Context(), &p); err != nil {
		return nil, err
	}
	if err := s.Create(o.dir, h); err != nil {
		return nil, err
	}
	if err := storm.UseServers(o.dir, p.Stock, p.DV); err != nil {
		return nil, err
	}

	p.Progress = nil // the progress bar replaces these messages
	return func() (storm.Runner, error) { return s.RealRunner(cmd.Context(), p), nil }, nil
}

// readSpec reads and parses a file or a shipped scenario. Its errors are usage errors.
func readSpec(path string) (*storm.Spec, error) {
	text, err := storm.ReadScenario(path)
	if err != nil {
		return nil, cli.Usage(err)
	}
	s, err := storm.Parse(path, text)
	if err != nil {
		return nil, cli.Usage(fmt.Errorf("invalid specification\n%w", err))
	}
	return s, nil
}

// completeScenario offers the shipped scenarios whose names begin with the typed text. If there are none, the
// shell offers files.
func completeScenario(_ *cobra.Command, args []string, typed string) (names []string, _ cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}

	for _, name := range storm.Scenarios() {
		if strings.HasPrefix(name, typed) {
			names = append(names, name)
		}
	}
	return names, cobra.ShellCompDirectiveDefault
}

func parseShard(text string) (h storm.Shard, err error) {
	if text == "" {
		return storm.Shard{I: 1, N: 1}, nil
	}
	i, n, _ := strings.Cut(text, "/")
	if h.N, err = strconv.Atoi(n); err != nil {
		return h, fmt.Errorf("invalid --shard=%s: use i/n, such as 2/4, or auto/n", text)
	}
	if i == "auto" {
		h.I, err = scheduledShard(os.Getenv)
	} else {
		h.I, err = strconv.Atoi(i)
	}
	switch {
	case i == "auto" && err != nil:
		return h, fmt.Errorf("--shard=%s: %w", text, err)
	case err != nil || h.I < 1 || h.I > h.N:
		return h, fmt.Errorf("--shard=%s: invalid shard %d of %d: use i/n, such as 2/4, with i from 1 to n", text, h.I, h.N)
	}
	return h, nil
}

// scheduledShard returns the 1-based shard number that the job scheduler assigned to this process.
// Kubernetes counts indexed jobs from 0, and Slurm counts array tasks from a minimum that the user
// chooses.
func scheduledShard(env func(string) string) (int, error) {
	number := func(name string) (int, error) {
		i, err := strconv.Atoi(env(name))
		if err != nil {
			return 0, fmt.Errorf("%s is %q, which is not a number", name, env(name))
		}
		return i, nil
	}
	const index, task, first, step = "JOB_COMPLETION_INDEX", "SLURM_ARRAY_TASK_ID", "SLURM_ARRAY_TASK_MIN", "SLURM_ARRAY_TASK_STEP"
	switch {
	case env(index) != "" && env(task) != "":
		return 0, fmt.Errorf("cannot detect the shard number because both %s and %s are set: use i/n", index, task)
	case env(index) != "":
		i, err := number(index)
		return i + 1, err
	case env(task) != "":
		i, err := number(task)
		least, err2 := number(first)
		if err := errors.Join(err, err2); err != nil {
			return 0, err
		}
		by := 1
		if env(step) != "" {
			if by, err = number(step); err != nil || by < 1 || (i-least)%by != 0 {
				return 0, fmt.Errorf("inconsistent Slurm variables: %s=%d, %s=%d, %s=%q", task, i, first, least, step, env(step))
			}
		}
		return (i-least)/by + 1, nil
	}
	return 0, fmt.Errorf(
		"cannot detect the shard number because neither %s (Kubernetes Job with completionMode: Indexed) nor %s (Slurm array) is set: use i/n",
		index,
		task,
	)
}

// stormWorkers returns a constructor for workers that run the experiment's simulations in child
// processes of this binary, which are killed when ctx is done.
func stormWorkers(ctx context.Context, s *storm.Spec) func() (storm.Runner, error) {
	return func() (storm.Runner, error) {
		self, err := os.Executable()
		if err != nil {
			return nil, err
		}
		cmd := exec.CommandContext(ctx, self, "storm", "worker")
		cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
		return s.NewWorker(cmd)
	}
}

func newStormWorkerCmd() *cobra.Command {
	return &cobra.Command{
		Use: "worker", Short: "Simulate trials for another process", Hidden: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return storm.Work(cmd.InOrStdin(), cmd.OutOrStdout()) },
	}
}

// dryRunDuration is how long --dry-run runs sample simulations to estimate the total running time.
const dryRunDuration = 5 * time.Second

func (o *stormOptions) dryRun(cmd *cobra.Command, s *storm.Spec, selection storm.Selection) error {
	cells := len(s.SelectedCells(selection))
	trials := uint64(cells) * selection.Seeds
	if o.real {
		each := s.RealTrial()
		fmt.Fprintf(cmd.OutOrStdout(), "%d cells, %d trials with real processes; about %v each; about %v in total\n",
			cells, trials, each.Round(time.Second), (each * time.Duration(trials)).Round(time.Second))
		return nil
	}
	t, err := stormWorkers(cmd.Context(), s)()
	if err != nil {
		return err
	}
	each, tried, err := s.Sample(t, selection, dryRunDuration)
	if err = errors.Join(err, t.Close()); err != nil {
		return err
	}
	all := time.Duration(float64(each) * float64(trials) / float64(min(o.jobs, runtime.NumCPU())))
	fmt.Fprintf(cmd.OutOrStdout(), "%d cells, %d trials; %v each (sample of %d); about %v with %d jobs on %d CPUs\n",
		cells, trials, each.Round(10*time.Microsecond), tried, all.Round(time.Second), o.jobs, runtime.NumCPU())
	return nil
}

// stormProgress reports progress as a bar on a terminal, and as periodic lines otherwise.
type stormProgress struct {
	w     io.Writer
	bar   bool
	last  time.Time
	shown bool
}

const (
	barInterval  = 200 * time.Millisecond
	lineInterval = 10 * time.Second
	barWidth     = 30
)

func newStormProgress(w io.Writer) *stormProgress {
	f, ok := w.(*os.File)
	return &stormProgress{w: w, bar: ok && isTerminal(f), last: time.Now()}
}

func (p *stormProgress) show(s storm.Progress) {
	every := lineInterval
	if p.bar {
		every = barInterval
	}
	if now := time.Now(); now.Sub(p.last) >= every || s.Done == s.Total && p.bar {
		p.last = now
		text := fmt.Sprintf("%d of %d trials, %d failed, %v left", s.Done, s.Total, s.Failed, s.Left.Round(time.Second))
		if p.bar {
			full := int(barWidth * s.Done / s.Total)
			fmt.Fprintf(p.w, "\r\x1b[K[%s%s] %s", strings.Repeat("#", full), strings.Repeat(".", barWidth-full), text)
			p.shown = true
			return
		}
		fmt.Fprintln(p.w, text)
	}
}

func (p *stormProgress) end() {
	if p.shown {
		fmt.Fprintln(p.w)
	}
}
