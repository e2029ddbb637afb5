package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/integration/simulate"
	"github.com/raftdv/dv/internal/base/version"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/ops/cli"
)

// simGCPercent is the GC target unless GOGC is set. A run allocates constantly and keeps tens of
// megabytes live, or hundreds if its values are large. A higher target would grow that to
// gigabytes, and the page faults would cost more than the collections that it saves.
const simGCPercent = 200

// simFailovers is the default of --failovers: one failover while no other fault is active, and one
// at a random time.
const simFailovers = 2

// simOptions holds the flags of "raftdv-lab sim".
type simOptions struct {
	seed     uint64
	seeds    int
	members  []int
	only     string
	results  string
	mode     string
	failover int
	hash     bool
	trace    bool
	shrink   bool
	summary  bool
	disable  []string
	// config holds the settings that flags set directly.
	config simulate.Config
}

func newSimCmd() *cobra.Command {
	o := simOptions{config: simulate.Config{Options: engine.Defaults()}}
	cmd := &cobra.Command{
		Use:   "sim",
		Short: "Simulate clusters with faults in virtual time and check their invariants",
		Long: `Sim runs a cluster of raft nodes with etcd's settings on a simulated network. It uses the
transport's real protocol logic, simulates disks and clients, and injects faults into
members, links, disks and clocks. The seed determines the entire run. The members have
the defaults of etcd-dv, and the flags name departures from them.

If a check fails, sim prints the failure, a command that reproduces it, and the smallest
fault schedule that still fails. See docs/research/simulator.md for what is simulated and checked.`,
		Example: `  raftdv-lab sim --seed 7 --members 5 --trace
  raftdv-lab sim --seed 7 --members 5 --hash        # prints the same hash every time
  raftdv-lab sim --seed 7 --only 2,5                # inject only two of the faults
  raftdv-lab sim --seeds 1000 --members 3,5,7 --results sim.jsonl   # repeat the command to resume
  raftdv-lab sim --results sim.jsonl --summary
  raftdv-lab sim --seed 7 --elections=off           # use raft's own elections`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return o.run(cmd) },
	}
	f := cmd.Flags()
	f.Uint64Var(&o.seed, "seed", 1, "first seed to run")
	f.IntVar(&o.seeds, "seeds", 1, "number of consecutive seeds to run")
	f.IntSliceVar(&o.members, "members", []int{3}, "cluster sizes")
	f.DurationVar(&o.config.Duration, "duration", 0, "minimum simulated time (default 1m)")
	f.StringVar(&o.only, "only", "", "indexes of the scheduled faults to inject, or none (default all)")
	f.StringVar(&o.mode, "elections", o.config.Elections.String(), "election mode: off (raft's own elections), observe or on")
	f.IntVar(&o.failover, "failovers", -1,
		"number of additional elections during which nominees crash (default 2, or 0 with --elections=off)")
	f.IntVar(&o.config.Rollbacks, "rollbacks", 0, "number of disk rollbacks to inject")
	f.IntVar(&o.config.Overloads, "overloads", simulate.DefaultOverloads,
		"number of periods in which clients send more large puts than the links carry")
	f.StringSliceVar(&o.disable, "disable", nil,
		"features to turn off: any of "+strings.Join(simulate.FeatureNames(), ", "))
	f.BoolVar(&o.config.Ordered, "ordered", o.config.Ordered,
		"run views and deliver raft messages in one global order, like --dv-delivery=ordered")
	f.BoolVar(&o.config.Strict, "strict", o.config.Strict, "accept only signed entries, like --dv-audit=strict")
	f.BoolVar(&o.config.Mixed, "mixed", false, "run the first member without retries, quorum reads and early commit")
	f.StringVar(&o.results, "results", "", "file that records the result of each seed, so that an interrupted run can be resumed")
	f.BoolVar(&o.hash, "hash", false, "print the hash of the run as the last line")
	f.BoolVar(&o.trace, "trace", false, "print faults and leader changes as they happen")
	f.BoolVar(&o.summary, "summary", false, "print the contents of --results as a Markdown table, without running anything")
	f.BoolVar(&o.shrink, "shrink", true, "search for the smallest fault schedule with which a failing seed still fails")
	cli.Complete(cmd, "elections", "off", "observe", "on")
	cli.Complete(cmd, "disable", simulate.FeatureNames()...)
	cmd.AddCommand(newSimGroupsCmd())
	return cmd
}

func (o *simOptions) run(cmd *cobra.Command) error {
	if o.summary {
		return o.summarize(cmd.OutOrStdout())
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(simGCPercent)
	}
	out := cmd.OutOrStdout()
	cfg, err := o.simConfig()
	if err != nil {
		return cli.Usage(err)
	}
	suite := simulate.Suite{
		First:   o.seed,
		Seeds:   o.seeds,
		Members: o.members,
		Results: o.results,
		Version: version.Version(),
		Config:  cfg,
	}
	if err := suite.Validate(); err != nil {
		return cli.Usage(err)
	}
	if o.trace {
		suite.Config.Trace = simulate.TraceTo(out)
	}
	var hash uint64
	many := o.seeds > 1 || len(o.members) > 1
	progress := simProgress{out: cmd.ErrOrStderr(), all: max(1, o.seeds) * max(1, len(o.members)), quiet: !many}
	suite.Done = func(r *simulate.Report, old bool) {
		hash = hash*31 + r.Hash
		if r.Failed() && !old || !many {
			r.Write(out)
		}
		if r.Failed() && !old && o.shrink {
			o.shrinkRun(cmd, suite.Config, r)
		}
		progress.done(r)
	}
	sum, err := suite.Run(cmd.Context())
	if sum != nil && many {
		sum.Write(out)
	}
	if err == nil && sum.Failed() > 0 {
		err = fmt.Errorf("%d of %d runs failed: use the printed command to replay a failure", sum.Failed(), progress.all)
	}
	if o.hash {
		fmt.Fprintf(out, "%016x\n", hash)
	}
	return err
}

// simConfig returns the configuration that the flags describe.
func (o *simOptions) simConfig() (cfg simulate.Config, err error) {
	cfg = o.config
	if err := cfg.Disable(o.disable...); err != nil {
		return cfg, fmt.Errorf("--disable: %w", err)
	}

	cfg.Elections, err = election.ParseMode(o.mode)
	if err != nil {
		return cfg, fmt.Errorf("--elections=%s: %w", o.mode, err)
	}
	switch {
	case o.failover >= 0:
		cfg.Failovers = o.failover
	case cfg.Elections != election.Off:
		cfg.Failovers = simFailovers
	}

	cfg.Only, err = parseOnly(o.only)
	return cfg, err
}

// summarize prints a table of the results in o.results.
func (o *simOptions) summarize(out io.Writer) error {
	if o.results == "" {
		return cli.Usage(errors.New("--summary requires --results"))
	}
	sum, about, err := simulate.Summarize(o.results)
	if err != nil {
		return cli.Usage(err)
	}
	fmt.Fprintf(out, "%s\n\n", about)
	sum.Table(out)
	return nil
}

// shrinkRun prints the smallest fault schedule with which the run still fails.
func (o *simOptions) shrinkRun(cmd *cobra.Command, cfg simulate.Config, failed *simulate.Report) {
	out := cmd.OutOrStdout()
	cfg.Seed, cfg.Members, cfg.Trace = failed.Seed, failed.Members, nil
	small, err := simulate.Shrink(cfg, failed, nil)
	if err != nil {
		fmt.Fprintln(out, "cannot minimize the fault schedule:", err)
		return
	}
	fmt.Fprintf(out, "the smallest schedule that fails has %d of %d faults:\n", len(small.Schedule), len(failed.Schedule))
	for _, f := range small.Schedule {
		fmt.Fprintln(out, f)
	}
	fmt.Fprintf(out, "%v: %s\nreplay with: %s\n", small.Failures[0].Check, small.Failures[0].Message, small.Replay())
}

// parseOnly parses the --only flag. It returns nil to select all faults.
func parseOnly(s string) ([]int, error) {
	switch s {
	case "":
		return nil, nil
	case "none":
		return []int{}, nil
	}
	var numbers []int
	for word := range strings.SplitSeq(s, ",") {
		n, err := strconv.Atoi(strings.TrimSpace(word))
		if err != nil || n < 0 {
			return nil, fmt.Errorf("--only=%s: invalid fault index %q: use a list such as 0,3,7, or none", s, word)
		}
		numbers = append(numbers, n)
	}
	return numbers, nil
}

// simProgressInterval is the number of runs between two progress lines.
const simProgressInterval = 100

type simProgress struct {
	out          io.Writer
	n, all, fail int
	quiet        bool
}

func (p *simProgress) done(r *simulate.Report) {
	p.n++
	if r.Failed() {
		p.fail++
	}
	if !p.quiet && p.n%simProgressInterval == 0 {
		fmt.Fprintf(p.out, "%d of %d runs, %d failed\n", p.n, p.all, p.fail)
	}
}
