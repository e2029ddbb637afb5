package main

import (
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/integration/jepsen"
	"github.com/raftdv/dv/integration/jepsen/pairs"
	"github.com/raftdv/dv/internal/ops/cli"
)

// pairsOptions holds the flags of "raftdv-lab jepsen pairs".
type pairsOptions struct {
	common    jepsenOptions
	selection pairs.Selection
	parallel  int
}

func newPairsCmd() *cobra.Command {
	var o pairsOptions
	cmd := &cobra.Command{
		Use:   "pairs" + memberFlagsUsage,
		Short: "Compare etcd-dv with stock etcd under every pair of condition and event",
		Long: `Pairs exposes etcd-dv and stock etcd to a standing condition and a short event at once, and
prints a matrix of all such pairs. It checks the clients' histories, the members' hashes and
that acknowledged renewals are honored, and counts lost sessions and failed requests.

A cell is worse than stock etcd after any violation of safety, or if etcd-dv exceeds a margin
in three of three rounds. Unless --conditions is given, five members are tested only under
cpu-limit and stalled-apply. Use an idle machine, and run as root. See docs/research/jepsen.md.

Flags after -- and ETCD_* variables go to the members, but --dv-* flags only to etcd-dv.

The exit code is 1 if a cell is worse, and otherwise 2 if a cell is unknown, for example
because a fault had no effect.`,
		Example: `  raftdv-lab jepsen pairs --resume
  raftdv-lab jepsen pairs --quick -- --dv-delivery=ordered
  raftdv-lab jepsen pairs --conditions defrag --events pause,kill --members 3`,
		Args: onlyMemberFlags,
		RunE: jepsenRun(o.run),
	}

	f := cmd.Flags()
	f.StringSliceVar(&o.selection.Conditions, "conditions", nil,
		"presets of scenarios (default "+strings.Join(pairs.Conditions(), ",")+")")
	f.StringSliceVar(&o.selection.Events, "events", nil,
		"presets of scenarios (default "+strings.Join(pairs.Events(), ",")+")")
	f.IntSliceVar(&o.selection.Members, "members", []int{3, 5}, "cluster sizes: 3, 5 or both")
	f.BoolVar(&o.selection.Quick, "quick", false, "run only the subset that takes about ten minutes")
	f.IntVar(&o.parallel, "parallel", 2, "number of cells to run at once; watchers, cpu-limit and overload run alone")
	f.BoolVar(&o.common.resume, "resume", false, "reuse the runs that the store has for the same binaries and flags")
	o.common.addBinaryFlags(f)
	o.common.addStoreFlag(f)
	cli.Complete(cmd, "conditions", pairs.Conditions()...)
	cli.Complete(cmd, "events", pairs.Events()...)
	cli.Complete(cmd, "members", "3", "5")
	return cmd
}

func (o *pairsOptions) run(cmd *cobra.Command, args []string) error {
	flags, err := takeMemberFlags(cmd, args)
	if err != nil {
		return err
	}

	o.selection.Flags = flags
	cells, err := o.selection.Cells()
	if err != nil {
		return cli.Usage(err)
	}
	if o.parallel < 1 {
		return cli.Usage(fmt.Errorf("invalid --parallel=%d: use 1 or more", o.parallel))
	}

	out := cmd.OutOrStdout()
	both := []*jepsen.Test{{Transport: jepsen.DV, Flags: flags}, {Transport: jepsen.Stock, Flags: flags}}
	if err := o.common.findBinaries(out, both); err != nil {
		return cli.Usage(err)
	}
	if err := tryMemberFlags(cmd.Context(), both); err != nil {
		return err
	}
	if err := o.selection.Check(cells); err != nil {
		return cli.Usage(err)
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}

	matrix := &pairs.Matrix{
		DV:       both[0].Binaries[jepsen.DV],
		Stock:    both[1].Binaries[jepsen.Stock],
		Lab:      both[0].Lab,
		Flags:    flags,
		Store:    o.common.store,
		Resume:   o.common.resume,
		Parallel: o.parallel,
		Inside:   []string{self, "jepsen", "inside"},
		Progress: out,
	}
	fmt.Fprintf(out, "Cells to run: %d. Figures are etcd-dv:stock, and (!) marks one beyond its margin.\n", len(cells))
	outcomes, err := matrix.Run(cmd.Context(), cells)
	matrix.WriteReport(out, outcomes)
	if err != nil {
		return err
	}
	return verdictOfPairs(outcomes)
}

// verdictOfPairs returns the exit error for the worst cell, or nil if all have passed.
func verdictOfPairs(outcomes []pairs.Outcome) error {
	cells := map[pairs.Verdict]int{}
	for _, o := range outcomes {
		cells[o.Verdict]++
	}

	if n := cells[pairs.Worse] + cells[pairs.Unsafe]; n > 0 {
		return cli.Exit(exitInvalid, fmt.Errorf("etcd-dv is worse in %d of %d cells: see above", n, len(outcomes)))
	}
	if n := cells[pairs.Inconclusive]; n > 0 {
		return cli.Exit(exitUnknown, fmt.Errorf("%d of %d cells could not be decided: see above", n, len(outcomes)))
	}
	return nil
}
