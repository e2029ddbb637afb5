package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/integration/bench"
	"github.com/raftdv/dv/integration/bench/clusterbench"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/internal/ops/cli"
)

func newBenchCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Compare the transport with rafthttp, and etcd-dv with etcd",
		Long: `Bench compares the raftdv transport with rafthttp, and etcd-dv with stock etcd. Each
benchmark alternates between the two systems in a single run. The transport benchmark
runs inside this process; the others start a process for each member. With --endpoints, cost
and failover measure a cluster of yours instead, and compare shows two such results.

Results are ratios with confidence intervals. An interval that contains 1 means that no
difference was detected. The confidence is at least 95% with six or more pairs, and is
printed otherwise. See docs/research/benchmarks.md for the method and its limits.

` + benchJSONHelp,
		Args: cobra.NoArgs, // Without this, an unknown subcommand would print the help and succeed.
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(
		newBenchTransportCmd(),
		newBenchRaftCmd(),
		newBenchCostCmd(),
		newBenchLargeCmd(),
		newBenchWatchCmd(),
		newBenchDiskCmd(),
		newBenchLatencyCmd(),
		newBenchKubernetesCmd(),
		newBenchDeliveryCmd(),
		newBenchFailoverCmd(),
		newBenchCompareCmd(),
		newBenchQuietCmd(),
		newBenchAttackCmd(),
		newBenchPartitionCmd(),
		newBenchLinksCmd(),
		newBenchGroupsCmd(),
		newBenchOrderedCmd(),
		newBenchBarrierCmd(),
	)
	return cmd
}

// A measurement runs a benchmark and calls report for each result.
type measurement func(ctx context.Context, report func(measure.Result)) error

// A validator is the configuration of a benchmark.
type validator interface{ Validate() error }

// benchCommand adds the common flags and the run function to a benchmark that runs in this process.
func benchCommand(cmd *cobra.Command, progress *func(string, ...any), run measurement) *cobra.Command {
	var o benchOutput
	o.flags(cmd)

	cmd.Args = cobra.NoArgs
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		*progress = measure.Progress(cmd.ErrOrStderr())
		return o.run(cmd, run)
	}
	return cmd
}

// processBench adds the common flags and the run function to a benchmark that starts copies of this
// binary. Such a copy is started with the command line that run receives, and calls serve. A
// benchmark without goals passes nil for them.
func processBench(
	cmd *cobra.Command, cfg validator, goals func(measure.Result) error, serve func(io.Reader, io.Writer) error,
	run func(command []string, report func(measure.Result)) error,
) *cobra.Command {
	o := benchOutput{goals: goals}
	o.flags(cmd)
	f := cmd.Flags()
	if goals != nil {
		f.BoolVar(&o.check, "assert", false, "fail if a goal is missed")
	}
	asHost := f.Bool("as-host", false, "run as one of the benchmark's host processes")
	f.Lookup("as-host").Hidden = true

	cmd.Args = cobra.NoArgs
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if *asHost {
			return serve(cmd.InOrStdin(), cmd.OutOrStdout())
		}
		if err := cfg.Validate(); err != nil {
			return cli.Usage(err)
		}
		self, err := os.Executable()
		if err != nil {
			return err
		}
		return o.run(cmd, func(_ context.Context, report func(measure.Result)) error {
			return run([]string{self, "bench", cmd.Name(), "--as-host"}, report)
		})
	}
	return cmd
}

// clusterBench adds the common flags and the run function to a benchmark that starts clusters of
// etcd-dv and stock etcd.
func clusterBench(cmd *cobra.Command, p *clusterbench.Programs, run measurement) *cobra.Command {
	o := benchOutput{goals: clusterbench.Check}
	o.flags(cmd)
	binaries := addBinaryFlags(cmd, p)
	cmd.Flags().BoolVar(&o.check, "assert", false,
		"fail if a goal in docs/operators/performance.md is missed or etcd-dv is worse than stock etcd")

	cmd.Args = cobra.NoArgs
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := binaries(); err != nil {
			return err
		}
		return o.run(cmd, run)
	}
	return cmd
}

// addBinaryFlags adds the flags that select and configure the two servers. The returned function
// locates or builds the binaries that the flags leave unset.
func addBinaryFlags(cmd *cobra.Command, p *clusterbench.Programs) func() error {
	var dvFlags, stockFlags string
	f := cmd.Flags()
	f.StringVar(&p.Stock, "stock", "", "path of stock etcd (default: next to this binary, or else built from source)")
	f.StringVar(&p.DV, "dv", "", "path of etcd-dv (default: next to this binary)")
	f.StringVar(&dvFlags, "dv-flags", "", "additional space-separated flags for every etcd-dv member")
	f.StringVar(&stockFlags, "stock-flags", "", "additional space-separated flags for every stock etcd member")
	f.BoolVar(&p.PeerTLS, "peer-tls", false, "give each member of both systems a peer certificate of its own")
	f.StringVar(&p.Dir, "dir", "", "parent of the members' data directories (default: a tmpfs if available)")
	f.StringVar(&p.Logs, "logs", "",
		"directory in which to save the members' logs, with a subdirectory for each cluster")

	return func() error {
		p.Progress = measure.Progress(cmd.ErrOrStderr())
		p.DVArgs = strings.Fields(dvFlags)
		p.StockArgs = strings.Fields(stockFlags)
		return findBinaries(cmd.Context(), p)
	}
}

func findBinaries(ctx context.Context, p *clusterbench.Programs) (err error) {
	if p.DV == "" {
		p.DV, err = siblingBinary("etcd-dv")
		if err != nil {
			return err
		}
	}
	return findStock(ctx, p)
}

func findStock(ctx context.Context, p *clusterbench.Programs) (err error) {
	if p.Stock != "" {
		return nil
	}
	p.Stock, err = siblingBinary("etcd")
	if err == nil {
		return nil
	}

	p.Progress("building stock etcd (the first build takes several minutes)")
	p.Stock, err = cluster.Build(ctx, cluster.Etcd)
	if err != nil {
		return fmt.Errorf("%w: pass a stock etcd of the same version with --stock", err)
	}
	return nil
}

// benchOutput holds the flags that control how results are written.
type benchOutput struct {
	asJSON bool
	check  bool
	svg    string
	csv    string
	goals  func(measure.Result) error // checks a result for --assert
}

func (o *benchOutput) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.BoolVar(&o.asJSON, "json", false,
		"print a JSON object as each comparison finishes (see raftdv-lab bench --help for the fields)")
	f.StringVar(&o.svg, "svg", "", "directory for plots of the ratios and their intervals, one SVG file per metric")
	f.StringVar(&o.csv, "csv", "", "CSV file to write, with one line per measurement of a system")
}

// run runs a benchmark and writes its results, even if the benchmark fails partway. With --assert,
// it also returns an error for each performance target that was missed.
func (o *benchOutput) run(cmd *cobra.Command, run measurement) error {
	// Check the output paths first, so that a typo does not waste a long run.
	if o.svg != "" {
		if err := os.MkdirAll(o.svg, 0o755); err != nil {
			return cli.Usage(fmt.Errorf("--svg: %w: pass a writable directory", err))
		}
	}

	lines := io.Discard
	if o.csv != "" {
		f, err := os.Create(o.csv)
		if err != nil {
			return cli.Usage(fmt.Errorf("--csv: %w", err))
		}
		defer f.Close()
		lines = f
	}

	var all []measure.Result
	var errs []error
	out := json.NewEncoder(cmd.OutOrStdout())
	err := run(cmd.Context(), func(r measure.Result) {
		all = append(all, r)
		errs = append(errs, r.WriteCSV(lines, len(all) == 1))
		if o.asJSON {
			errs = append(errs, out.Encode(r))
		}
		if o.check {
			errs = append(errs, o.goals(r))
		}
	})

	errs = append(errs, err)
	if !o.asJSON && len(all) > 0 {
		errs = append(errs, measure.Write(cmd.OutOrStdout(), all))
	}
	if o.svg != "" {
		names, err := measure.SavePlots(o.svg, all)
		for _, name := range names {
			fmt.Fprintln(cmd.ErrOrStderr(), "wrote", name)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func newBenchTransportCmd() *cobra.Command {
	cfg := bench.DefaultTransport()
	cmd := &cobra.Command{
		Use:   "transport",
		Short: "Compare throughput, CPU, allocations and round-trip time with rafthttp",
		Long: `Transport runs groups of members in this process over loopback, without raft, and
alternates between one of the --ports and rafthttp. It measures single-entry MsgApp
messages from a leader to all followers, and the round trip of a MsgApp and its response.
Both systems use the same scheme in their peer URLs. With http, the udp fabric is still
encrypted, while rafthttp is not.

The ports shm, udp and stream run the complete transport on that fabric. The port
rafthttp compares rafthttp with itself, which shows the measurement noise of this machine.`,
		Example: `  raftdv-lab bench transport                            # less than two minutes
  raftdv-lab bench transport --ports=rafthttp           # measure the noise
  raftdv-lab bench transport --ports=udp,stream --members=3,5,7 --pairs=12 --svg=plots`,
	}
	benchFlags(cmd, &cfg.Config, bench.Ports())
	f := cmd.Flags()
	f.IntVar(&cfg.Window, "window", cfg.Window, "maximum number of entries in flight")
	f.BoolVar(&cfg.Acks, "acks", cfg.Acks, "make followers respond, and advance the window with their responses")
	f.DurationVar(&cfg.Spin, "spin", cfg.Spin,
		"busy-polling time of receivers in the polling measurement, for ports that support it")
	return benchCommand(cmd, &cfg.Progress, preset(bench.RunTransport, &cfg))
}

// benchFlags adds the flags that the transport and raft benchmarks share.
func benchFlags(cmd *cobra.Command, cfg *bench.Config, ports []string) {
	f := cmd.Flags()
	f.StringSliceVar(&cfg.Ports, "ports", cfg.Ports, "ports to compare with rafthttp: any of "+strings.Join(ports, ","))
	f.IntSliceVar(&cfg.Members, "members", cfg.Members, "group sizes")
	f.IntVar(&cfg.Size, "size", cfg.Size, "entry size in bytes")
	f.StringVar(&cfg.Scheme, "scheme", cfg.Scheme, "scheme of the peer URLs: http, https or both")
	f.IntVar(&cfg.Pairs, "pairs", cfg.Pairs, "number of measurements of each system")
	f.DurationVar(&cfg.Duration, "duration", cfg.Duration, "duration of one measurement")
	cli.Complete(cmd, "ports", ports...)
	cli.Complete(cmd, "scheme", "http", "https", bench.BothSchemes)
}
