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
	"github.com/raftdv/dv/integration/cluster"
	"github.com/raftdv/dv/integration/failover"
	"github.com/raftdv/dv/integration/measure"
)

func newBenchCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Compare the transport with rafthttp, and etcd-dv with etcd",
		Long: `Bench measures, each beside what it would replace, in turn and in one run: messages
between members without raft behind them (transport), raft groups (raft), and whole
clusters: their puts (etcd), how long these and gets take through followers (latency), how
long they refuse writes when their leader fails (failover), whether leaders change
without a fault (quiet) and under endless campaigns (attack), what they still write
while links are cut (partition) and on links that are slow, narrow or lossy (links), how
long a member takes that joins (join), and the packets that members send to each other
(messages). What is reported is ratios with their 95% bootstrap intervals; an interval
that holds 1 shows no difference. docs/performance.md says how it is done and what it
cannot say.`,
		Args: cobra.NoArgs, // else a name that is no command prints this help and succeeds
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(
		newBenchTransportCmd(), newBenchRaftCmd(), newBenchEtcdCmd(), newBenchLatencyCmd(), newBenchFailoverCmd(), newBenchQuietCmd(),
		newBenchAttackCmd(), newBenchPartitionCmd(), newBenchLinksCmd(), newBenchJoinCmd(), newBenchMessagesCmd(),
	)
	return cmd
}

// A measurement calls report for each result.
type measurement func(ctx context.Context, report func(measure.Result)) error

// benchCommand gives a command what all have that measure in this process.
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

// clusterBench gives a command what all have that start clusters of both programs.
func clusterBench(cmd *cobra.Command, p *failover.Programs, run measurement) *cobra.Command {
	var o benchOutput
	o.flags(cmd)
	binaries := addBinaryFlags(cmd, p)
	cmd.Flags().BoolVar(&o.check, "assert", false, "fail where a goal of docs/performance.md is missed, or etcd-dv is worse than stock")
	cmd.Args = cobra.NoArgs
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := binaries(); err != nil {
			return err
		}
		return o.run(cmd, run)
	}
	return cmd
}

// addBinaryFlags adds the flags of what is compared. What it returns finds or builds what was not named.
func addBinaryFlags(cmd *cobra.Command, p *failover.Programs) func() error {
	var dvFlags, stockFlags string
	f := cmd.Flags()
	f.StringVar(&p.Stock, "stock", "", "stock etcd (default: the etcd beside this program, else built from the module)")
	f.StringVar(&p.DV, "dv", "", "etcd-dv (default: the one beside this program)")
	f.StringVar(&dvFlags, "dv-flags", "", "further flags for every member of etcd-dv, separated by spaces")
	f.StringVar(&stockFlags, "stock-flags", "", "further flags for every member of stock etcd, separated by spaces")
	f.StringVar(&p.Dir, "dir", "", "folder for the data (default: in memory if possible)")
	f.StringVar(&p.Logs, "logs", "", "folder to which the members' logs are copied, one for each cluster")
	return func() error {
		p.Progress = measure.Progress(cmd.ErrOrStderr())
		p.DVArgs, p.StockArgs = strings.Fields(dvFlags), strings.Fields(stockFlags)
		return findBinaries(cmd.Context(), p)
	}
}

func findBinaries(ctx context.Context, p *failover.Programs) (err error) {
	if p.DV == "" {
		if p.DV, err = siblingBinary("etcd-dv"); err != nil {
			return err
		}
	}
	if p.Stock != "" {
		return nil
	}
	if p.Stock, err = siblingBinary("etcd"); err == nil {
		return nil
	}
	p.Progress("building stock etcd (a first build takes minutes)")
	if p.Stock, err = cluster.Build(ctx, cluster.Etcd); err != nil {
		return fmt.Errorf("%w: name a stock etcd of the same version with --stock", err)
	}
	return nil
}

// benchOutput says where results go.
type benchOutput struct {
	asJSON, check bool
	svg, csv      string
}

func (o *benchOutput) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.BoolVar(&o.asJSON, "json", false, "print one JSON object for each comparison, as it is done (fields: docs/performance.md)")
	f.StringVar(&o.svg, "svg", "", "folder to draw the ratios and their intervals into, one SVG file for each quantity")
	f.StringVar(&o.csv, "csv", "", "file for one line for each measurement of a system")
}

// run prints JSON objects as they come, or one table at the end, also of a run that failed,
// draws plots, and fails for missed goals if it was asked to.
func (o *benchOutput) run(cmd *cobra.Command, run measurement) error {
	// Now, not after minutes of measuring.
	if o.svg != "" {
		if err := os.MkdirAll(o.svg, 0o755); err != nil {
			return fmt.Errorf("--svg: %w: name a folder that can be made or written to", err)
		}
	}
	lines := io.Discard
	if o.csv != "" {
		f, err := os.Create(o.csv)
		if err != nil {
			return fmt.Errorf("--csv: %w", err)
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
			errs = append(errs, failover.Check(r))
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
		Short: "Measure deliveries, CPU, allocations and round trips against rafthttp",
		Long: `Transport opens groups of members in this process, over loopback, on a port and
on rafthttp, and measures both in turn: MsgApps with one entry from one leader to
all others, and round trips of a MsgApp and its answer. Both have the same
scheme in their peer URLs; udp is encrypted even with http, and rafthttp is not.

Ports: shm, udp and stream are the whole transport on one fabric.
rafthttp is compared with itself
and so shows what this machine makes of no difference.`,
		Example: `  raftdv-lab bench transport                            # less than two minutes
  raftdv-lab bench transport --ports=rafthttp           # how wide is an honest interval here?
  raftdv-lab bench transport --ports=udp,stream --members=3,5,7 --pairs=12 --svg=plots`,
	}
	benchFlags(cmd, &cfg.Config, bench.Ports())
	f := cmd.Flags()
	f.IntVar(&cfg.Window, "window", cfg.Window, "entries in flight")
	f.BoolVar(&cfg.Acks, "acks", cfg.Acks, "let followers answer, and the answers move the window")
	f.DurationVar(&cfg.Spin, "spin", cfg.Spin, "how long receivers poll in the spinning measurement, of ports that can")
	return benchCommand(cmd, &cfg.Progress, func(ctx context.Context, report func(measure.Result)) error {
		return bench.RunTransport(ctx, cfg, report)
	})
}

// benchFlags are those of both benches without clusters.
func benchFlags(cmd *cobra.Command, cfg *bench.Config, ports []string) {
	f := cmd.Flags()
	f.StringSliceVar(&cfg.Ports, "ports", cfg.Ports, "what to compare with rafthttp: any of "+strings.Join(ports, ","))
	f.IntSliceVar(&cfg.Members, "members", cfg.Members, "numbers of members")
	f.IntVar(&cfg.Size, "size", cfg.Size, "bytes of an entry")
	f.StringVar(&cfg.Scheme, "scheme", cfg.Scheme, "of the peer URLs: http, https or both")
	f.IntVar(&cfg.Pairs, "pairs", cfg.Pairs, "measurements of each system")
	f.DurationVar(&cfg.Duration, "duration", cfg.Duration, "length of one measurement")
}

func newBenchRaftCmd() *cobra.Command {
	cfg := bench.DefaultRaft()
	cmd := &cobra.Command{
		Use:   "raft",
		Short: "Measure commits of raft groups against rafthttp",
		Long: `Raft opens raft groups in this process, over loopback, on a port and on rafthttp,
and measures both in turn. Each member has a raft node with etcd's settings, a loop
like etcd's and a log in memory; clients propose at the leader, each the next entry
when the leader has applied the last. All members must apply the same, every
acknowledged proposal once. A measurement in which leadership changed is thrown
away, made again and counted ("repeats" in the JSON).`,
		Example: `  raftdv-lab bench raft                                 # about a minute and a half
  raftdv-lab bench raft --ports=rafthttp                # how wide is an honest interval here?
  raftdv-lab bench raft --ports=udp,stream --in-flight=1,8,64,512 --scheme=both --json`,
	}
	benchFlags(cmd, &cfg.Config, bench.Ports())
	cmd.Flags().IntSliceVar(&cfg.InFlight, "in-flight", cfg.InFlight, "numbers of clients, each with one proposal under way")
	return benchCommand(cmd, &cfg.Progress, func(ctx context.Context, report func(measure.Result)) error { return bench.RunRaft(ctx, cfg, report) })
}
