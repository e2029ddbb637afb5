package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/integration/bench/clusterbench"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/storm"
	"github.com/raftdv/dv/internal/dev/fingerprint"
	"github.com/raftdv/dv/internal/ops/cli"
)

// This file contains the subcommands of "raftdv-lab storm" that operate on the stored results of an
// experiment.

func newStormMergeCmd() *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use: "merge --dir=WHOLE PART...", Short: "Merge the shards of a run", Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := storm.MergeAll(dir, args)
			if err != nil {
				return cli.Exit(exitIncomplete, err)
			}
			return reportStorm(cmd.OutOrStdout(), s, dir, true)
		},
	}
	cmd.Flags().StringVar(&dir, "dir", "", "directory for the merged run")
	_ = cmd.MarkFlagRequired("dir") // cannot fail: the flag exists
	return cmd
}

func newStormReplayCmd() *cobra.Command {
	var trace, isReal bool
	var servers clusterbench.Programs
	cmd := &cobra.Command{
		Use: "replay RUN TRIAL", Short: "Repeat one trial and compare it with the recorded result", Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, meta, err := storm.Load(args[0])
			if err != nil {
				return cli.Usage(err)
			}
			trial, err := strconv.ParseUint(args[1], 10, 64)
			if err != nil || trial >= s.Trials() {
				return cli.Usage(fmt.Errorf(
					"invalid simulation number %s: the experiment has simulations 0 to %d", args[1], s.Trials()-1))
			}
			if !isReal {
				return s.Replay(cmd.OutOrStdout(), args[0], trial, trace)
			}

			if err := findServersOf(cmd, meta, &servers); err != nil {
				return cli.Exit(exitIncomplete, err)
			}
			return s.ReplayReal(cmd.OutOrStdout(), args[0], trial, s.RealRunner(cmd.Context(), servers))
		},
	}
	f := cmd.Flags()
	f.BoolVar(&trace, "trace", false, "first print the faults, election events, roles and votes")
	f.BoolVar(&isReal, "real", false, "repeat the trial on real processes")
	f.StringVar(&servers.Stock, "stock", "", "with --real, the path of stock etcd (default: that of the run)")
	f.StringVar(&servers.DV, "dv", "", "with --real, the path of etcd-dv (default: that of the run)")
	cmd.MarkFlagsMutuallyExclusive("trace", "real")
	return cmd
}

// findServersOf completes p with the servers of a run, and warns if they are not the builds that it has used.
func findServersOf(cmd *cobra.Command, meta storm.Meta, p *clusterbench.Programs) error {
	p.Stock = cmp.Or(p.Stock, meta.Stock)
	p.DV = cmp.Or(p.DV, meta.DV)
	p.Progress = measure.Progress(cmd.ErrOrStderr())
	if err := findBinaries(cmd.Context(), p); err != nil {
		return err
	}

	sum, err := fingerprint.Files(p.Stock, p.DV)
	if err != nil {
		return fmt.Errorf("%w: pass the servers with --stock and --dv", err)
	}
	if meta.Servers != "" && sum != meta.Servers {
		fmt.Fprintf(cmd.OutOrStdout(), "The stored results are of another build of %s or %s.\n", p.Stock, p.DV)
	}
	return nil
}

func newStormReportCmd() *cobra.Command {
	return &cobra.Command{
		Use: "report RUN", Short: "Summarize the results of a run and regenerate its report", Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, _, err := storm.Load(args[0])
			if err != nil {
				return cli.Usage(err)
			}
			return reportStorm(cmd.OutOrStdout(), s, args[0], true)
		},
	}
}

// reportStorm prints and writes the report of a run. If wantAll is set, a missing simulated trial is an error.
func reportStorm(out io.Writer, s *storm.Spec, dir string, wantAll bool) error {
	sum, partial, err := s.Summarize(dir)
	if err != nil {
		return cli.Exit(exitIncomplete, err)
	}
	if err := errors.Join(sum.Write(out), sum.Report()); err != nil {
		return cli.Exit(exitIncomplete, err)
	}
	fmt.Fprintf(out, "\n%s\n", filepath.Join(dir, storm.ReportFile))
	switch {
	case partial && wantAll:
		return cli.Exit(exitIncomplete,
			fmt.Errorf("the experiment is incomplete: not all of its %d simulations have results", s.Trials()))
	case !sum.Sound():
		return cli.Exit(exitViolated, errors.New("some trials have failed: see the column failure of the results"))
	case !sum.Measured():
		return cli.Exit(exitIncomplete, errors.New("the trials that have run measure none of the expectations"))
	case sum.Violated():
		return cli.Exit(exitViolated, errors.New("the measurements violate some of the experiment's expected results"))
	case !sum.Holds():
		return cli.Exit(exitIncomplete, errors.New("some expectations are inconclusive, because a fault had no effect"))
	}
	return nil
}

func newStormCompareCmd() *cobra.Command {
	var where string
	var asJSON, isReal bool
	cmd := &cobra.Command{
		Use: "compare A B", Short: "Compare two runs: medians, differences and ratios with confidence intervals", Args: cobra.ExactArgs(2),
		Long: `Compare pairs the trials of two runs that have the same matrix cell and seed, and reports
how each metric differs between A and B. If each run has a single transport, the transport
is ignored when pairing. No effect was detected if the interval of B-A contains 0 or the
interval of B/A contains 1.`,
		Example: `  raftdv-lab storm compare runs/before runs/after
  raftdv-lab storm compare runs/stock runs/dv --where="members = 5 and fault = crash-leader"`,
		PreRunE: cli.RequireFiles,
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := storm.Compare(args[0], args[1], sideOf(isReal), where)
			if errors.Is(err, storm.ErrFilter) {
				return cli.Usage(fmt.Errorf("--where: %w", err))
			}
			if err != nil {
				return cli.Exit(exitIncomplete, err)
			}
			if asJSON {
				return c.WriteJSON(cmd.OutOrStdout())
			}
			return c.Write(cmd.OutOrStdout())
		},
	}
	cmd.Flags().StringVar(&where, "where", "", whereUsage)
	cmd.Flags().BoolVar(&isReal, "real", false, "compare the trials on real processes")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object")
	return cmd
}

const whereUsage = `select only the matching cells: "DIMENSION = VALUE and ...", or DIMENSION=VALUE,...`

func parseWhere(s *storm.Spec, text string) (map[string]string, error) {
	where, err := s.ParseWhere(text)
	if err != nil {
		return nil, cli.Usage(fmt.Errorf("--where: %w", err))
	}
	return where, nil
}

func newStormPlotCmd() *cobra.Command {
	var f storm.Figure
	var where, out string
	cmd := &cobra.Command{
		Use: "plot RUN", Short: "Plot a metric of a run by any dimension as SVG", Args: cobra.ExactArgs(1),
		Long: `Plot draws statistics of each cell. One dimension is the horizontal axis, another selects
the series, and each combination of the others has its own panel. Use it for plots other
than those of the report.`,
		Example: `  raftdv-lab storm plot runs/lossy-links --metric=rounds.max ` +
			`--over=loss --where=members=3 --out=rounds.svg
  raftdv-lab storm plot runs/pausing-leader --metric=downtime --distribution --where=transport=dv`,
		RunE: func(cmd *cobra.Command, args []string) error {
			s, _, err := storm.Load(args[0])
			if err != nil {
				return cli.Usage(err)
			}
			f.Where, err = parseWhere(s, where)
			if err != nil {
				return err
			}

			sum, _, err := s.Summarize(args[0])
			if err != nil {
				return cli.Exit(exitIncomplete, err)
			}
			svg, err := sum.Draw(f)
			if err != nil {
				return cli.Usage(err)
			}
			if out == "" {
				_, err = cmd.OutOrStdout().Write(svg)
				return err
			}
			return os.WriteFile(out, svg, 0o644)
		},
	}
	fl := cmd.Flags()
	fl.StringSliceVar(&f.Metrics, "metric", storm.OutageMetrics,
		"what to plot, as METRIC or METRIC.STATISTIC; the metrics are "+strings.Join(storm.Metrics(), ", "))
	fl.StringVar(&f.By, "by", "", "dimension whose values are the series (default: transport, if it is swept)")
	fl.StringVar(&f.Over, "over", "", "dimension of the horizontal axis (default: the one with the most values)")
	fl.BoolVar(&f.Distribution, "distribution", false, "plot the distribution of one metric for each series")
	fl.StringVar(&where, "where", "", whereUsage)
	fl.BoolVar(&f.Logarithmic, "log", false, "use a logarithmic axis for each metric that is never 0")
	fl.StringVar(&f.Title, "title", "", "title of the plot (default: the name of the scenario)")
	fl.StringVar(&out, "out", "", "output file (default: standard output)")
	cli.Complete(cmd, "metric", storm.Metrics()...)
	return cmd
}
