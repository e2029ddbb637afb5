package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/integration/bench"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/internal/base/errlist"
	"github.com/raftdv/dv/internal/ops/cli"
)

// allRaftRows is the value of --rows that stands for every row.
const allRaftRows = "all"

func newBenchRaftCmd() *cobra.Command {
	var rows strings.Builder
	for _, row := range bench.RaftRows {
		fmt.Fprintf(&rows, "  %-14s %s\n", row.Name, row.What)
	}

	cfg := bench.DefaultRaft()
	cmd := &cobra.Command{
		Use:   "raft",
		Short: "Compare the commit rate and latency of raft groups with rafthttp and hashicorp/raft",
		Long: `Raft runs a group of each of the --systems and --peers, with one process for each member.
The groups take turns, and each system is compared with each peer.

  port       raft's own Node on etcd-dv's transport, over one of the --ports
  node       raftdv.Node, over one of the --ports, with the loop of its package comment
  replica    package raftdv/replica, with its own log; it needs a disk
  rafthttp   raft's own Node on etcd's transport
  hashicorp  hashicorp/raft with its largest batches; it takes proposals only at the leader

port and rafthttp have etcd's loop, which sends and applies before it syncs. With a disk,
hashicorp writes to raft-wal, and port, node and rafthttp to etcd's WAL. "bench disk --help"
explains the emulated disks. They and --rtt need root, and are reported as skipped without it.

Each client runs in a member's process, proposes an entry, and waits until that member has
applied it before proposing the next. With --rate, proposals arrive at random times instead,
and their latency counts from those times.

All members must apply the same entries, and each acknowledged proposal exactly once. A
measurement during which the leader changes is repeated and counted in "repeats" in the
JSON output.

--rows selects settings from the tables in the library guide. By default, it compares the
libraries with all peers, with three members, over udp, and with mutual TLS. Only replica and
hashicorp have the rows from bbolt-64 on. hashicorp's read is VerifyLeader, which waits for no
applied index. The last three rows start a group for each turn, and ignore --duration.

` + strings.TrimRight(rows.String(), "\n"),
		Example: `  raftdv-lab bench raft                                 # about a minute and a half
  raftdv-lab bench raft --rows=all --dir=/var/tmp       # about nine minutes
  raftdv-lab bench raft --ports=rafthttp                # measure the noise
  raftdv-lab bench raft --ports=udp,stream --in-flight=1,8,64,512 --scheme=both --json
  raftdv-lab bench raft --systems=node --peers=hashicorp --disk=sync:5ms --rtt=1ms --rate=2000`,
		PreRunE: func(cmd *cobra.Command, _ []string) error { return completeRaftConfig(cmd.Flags(), &cfg) },
	}

	benchFlags(cmd, &cfg.Config, bench.Ports())
	f := cmd.Flags()
	f.Lookup("ports").Usage = "ports on which the systems run: any of " + strings.Join(bench.Ports(), ",")
	f.StringSliceVar(&cfg.Systems, "systems", cfg.Systems, "systems to measure: any of "+strings.Join(bench.RaftSystems(), ","))
	f.StringSliceVar(&cfg.Peers, "peers", cfg.Peers, "systems to compare them with: any of "+strings.Join(bench.RaftPeers(), ","))
	f.StringSliceVar(&cfg.Rows, "rows", nil, "comma-separated rows to measure, or "+allRaftRows)
	f.IntSliceVar(&cfg.InFlight, "in-flight", cfg.InFlight, "numbers of clients, each with one proposal in flight")
	f.IntVar(&cfg.Rate, "rate", 0, "mean number of independent proposals per second, instead of --in-flight")
	f.StringVar(&cfg.Clients, "clients", cfg.Clients, "member at which the clients propose: leader or follower")
	f.StringVar(&cfg.Disk, "disk", cfg.Disk, "disk of the logs: none, real, or an emulated one such as sync:1ms or block:1ms")
	f.DurationVar(&cfg.RTT, "rtt", 0, "round-trip time of an emulated network between the members (default: loopback)")
	f.StringVar(&cfg.Dir, "dir", "", "parent of the members' directories (default: the temporary directory)")

	cli.Complete(cmd, "systems", bench.RaftSystems()...)
	cli.Complete(cmd, "peers", bench.RaftPeers()...)
	cli.Complete(cmd, "rows", append(bench.RaftRowNames(), allRaftRows)...)
	cli.Complete(cmd, "clients", bench.AtLeader, bench.AtFollower)

	return processBench(cmd, &cfg, nil, bench.ServeRaft, func(command []string, report func(measure.Result)) error {
		cfg.Command = command
		cfg.Progress = measure.Progress(cmd.ErrOrStderr())
		return bench.RunRaft(cmd.Context(), cfg, report)
	})
}

// completeRaftConfig rejects flags that would have no effect, and applies the defaults of --rows.
func completeRaftConfig(f *pflag.FlagSet, cfg *bench.RaftConfig) error {
	var errs errlist.List
	errs.AddIf(cfg.Rate != 0 && f.Changed("in-flight"), "--rate replaces --in-flight: use only one of them")

	if len(cfg.Rows) > 0 {
		for _, name := range []string{"in-flight", "rate", "clients", "disk", "rtt", "size", "scheme"} {
			errs.AddIf(f.Changed(name), "each of the --rows has its own --%s: use only one of these flags", name)
		}
		applyRowDefaults(f, cfg)
	}

	if len(errs) > 0 {
		return cli.Usage(errors.Join(errs...))
	}
	return nil
}

func applyRowDefaults(f *pflag.FlagSet, cfg *bench.RaftConfig) {
	if !f.Changed("systems") {
		cfg.Systems = slices.DeleteFunc(bench.RaftSystems(), func(name string) bool { return name == bench.RaftPort })
	}
	if !f.Changed("peers") {
		cfg.Peers = bench.RaftPeers()
	}
	if !f.Changed("ports") {
		cfg.Ports = []string{mesh.FabricUDP}
	}
	if !f.Changed("members") {
		cfg.Members = []int{3}
	}
	if slices.Equal(cfg.Rows, []string{allRaftRows}) {
		cfg.Rows = cfg.AllRows()
	}
}
