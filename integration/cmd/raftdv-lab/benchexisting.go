package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/integration/bench/clusterbench"
	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/cli"
)

// existingRepeats is the default number of measurements of an existing cluster. Fewer give no 95 % interval.
const existingRepeats = 6

// benchConflicts lists the flags of benchmarks that cannot be combined with --endpoints.
var benchConflicts = []conflict{
	{
		flags:  "stock dv dv-flags stock-flags peer-tls dir logs members rtt sidecar",
		remedy: "the cluster determines that, so omit it",
	},
	{
		flags:  "assert pairs together writers request idle split-baseline keys value-size tokens",
		remedy: "it needs clusters that the tool starts, so omit it",
	},
	{flags: "json csv svg", remedy: "write JSON with --save, and pass two such files to bench compare"},
}

// existingBench holds the flags with which a benchmark measures an existing cluster.
type existingBench struct {
	cluster existing.Config
	save    string
}

// withEndpoints adds --endpoints to a benchmark. With that flag, it runs what plan returns.
func withEndpoints(
	cmd *cobra.Command, plan func(shared bool) (clusterbench.ExistingBenchmark, error),
) *cobra.Command {
	var o existingBench
	addExistingFlags(cmd.Flags(), &o.cluster)
	cmd.Flags().StringVar(&o.save, "save", "", "with --endpoints, file to which the results are added, for bench compare")

	runLocal := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := checkExistingFlags(cmd, benchConflicts); err != nil {
			return cli.Usage(err)
		}
		if !cmd.Flags().Changed("endpoints") {
			return runLocal(cmd, args)
		}

		escapeOutput(cmd)
		if err := adminclient.ApplyEnvironment(cmd.Flags()); err != nil {
			return err
		}
		benchmark, err := plan(o.cluster.Shared)
		if err := errors.Join(err, o.cluster.Validate()); err != nil {
			return cli.Usage(err)
		}
		return o.run(cmd, benchmark)
	}
	return cmd
}

// run prints the rows that were completed, even if a later one has failed.
func (o *existingBench) run(cmd *cobra.Command, b clusterbench.ExistingBenchmark) (err error) {
	ctx := cmd.Context()
	cluster, err := existing.Open(ctx, o.cluster)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.Close()) }()

	describeCluster(cmd.ErrOrStderr(), cluster)
	if err := o.checkFile(cluster.Kind()); err != nil {
		return cli.Usage(fmt.Errorf("--save: %w", err))
	}

	var samples []measure.Sample
	err = b.Run(ctx, cluster, measure.Progress(cmd.ErrOrStderr()), func(s measure.Sample) error {
		samples = append(samples, s)
		if o.save == "" {
			return nil
		}
		return measure.AppendSamples(o.save, s)
	})
	return errors.Join(err, measure.WriteSamples(cmd.OutOrStdout(), samples))
}

// checkFile fails if the file of --save cannot be written, or holds anything but results of the given system.
func (o *existingBench) checkFile(system string) error {
	if o.save == "" {
		return nil
	}

	earlier, err := measure.ReadSamples(o.save)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(earlier) > 0 && earlier[0].System != system {
		return fmt.Errorf("%s holds results of %s, but the cluster is %s: choose another file",
			o.save, earlier[0].System, system)
	}
	return measure.AppendSamples(o.save)
}

func costWithEndpoints(cmd *cobra.Command, cfg *clusterbench.CostConfig) *cobra.Command {
	return withEndpoints(cmd, func(shared bool) (clusterbench.ExistingBenchmark, error) {
		if !cmd.Flags().Changed("turns") {
			cfg.Turns = existingRepeats
		}
		return clusterbench.ExistingCost(*cfg, shared)
	})
}

func failoverWithEndpoints(cmd *cobra.Command, cfg *clusterbench.FailoverConfig) *cobra.Command {
	path := cmd.Flags().String("faults", "", faultsUsage)

	return withEndpoints(cmd, func(bool) (clusterbench.ExistingBenchmark, error) {
		if *path == "" {
			return nil, errors.New("the tool cannot make the leader of an existing cluster fail: " +
				"pass a file of commands, such as ssh.yaml, with --faults")
		}
		commands, err := existing.ReadCommands(*path)
		if err != nil {
			return nil, err
		}

		if !cmd.Flags().Changed("trials") {
			cfg.Trials = existingRepeats
		}
		if !cmd.Flags().Changed("fault") {
			cfg.Faults = []string{clusterbench.Kill, clusterbench.Stop, clusterbench.Cut}
		}
		log := cmd.ErrOrStderr()
		return clusterbench.ExistingFailover(*cfg, existing.FaultPlan{Commands: commands, Log: log, Grace: graceAt(log)})
	})
}

func newBenchCompareCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "compare BEFORE AFTER",
		Short: "Compare two files of results from existing clusters",
		Long: `Compare reads two files that "bench cost" and "bench failover" have written with --endpoints
and --save. It prints five figures and a conclusion. A figure is better or worse only if
its 95% interval excludes "no change", which takes at least four measurements in each file.
The outage is that of the fault in which AFTER did worst, relative to BEFORE. Elections are
the growth of the term while no fault was injected, in all rows of a file.

The intervals cover only the variation among the saved measurements. The leader and the
hosts' other load may have changed too, so repeat both runs before you trust a small
difference: measurements of the same row in one file are pooled. If their versions, routes
or benchmark flags differ, the latest count. Use a new file if you change the members' flags.`,
		Example: `  raftdv-lab bench compare stock.json dv.json --svg=comparison.svg`,
		Args:    cobra.ExactArgs(2),
	}
	plot := cmd.Flags().String("svg", "", "file for a plot of the five figures")
	details := cmd.Flags().Bool("details", false, "also print every figure of every row")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		comparison, err := measure.CompareFiles(args[0], args[1])
		if err != nil {
			return cli.Usage(err)
		}

		out := cmd.OutOrStdout()
		summary := clusterbench.Summarize(comparison)
		if err := summary.Write(out); err != nil {
			return err
		}
		if *details {
			fmt.Fprintln(out)
			if err := comparison.WriteDetails(out); err != nil {
				return err
			}
		}

		if *plot == "" {
			return nil
		}
		return os.WriteFile(*plot, summary.Plot(), 0o644)
	}
	return cmd
}
