package main

import (
	"github.com/spf13/cobra"

	"github.com/raftdv/dv/integration/bench/manygroups"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/internal/ops/cli"
)

func newBenchGroupsCmd() *cobra.Command {
	cfg := manygroups.Default()
	cmd := &cobra.Command{
		Use:   "groups",
		Short: "Compare many raft groups per host with and without package multiraft",
		Long: `Groups starts three host processes with a replica of every group on each. It alternates
between package multiraft and a baseline that ticks every group every 100 ms, with an
election timeout of 1 s and PreVote. Both use the same links, send the messages of all
groups together, and sync a file once for each batch.

Rows, and the goals that --assert checks:
  kill  after SIGKILL to the host with the most leaders, every group commits a new
        proposal within 300 ms in every trial
  stop  the same after SIGSTOP, within 500 ms
  idle  at most 2% of a CPU per host, 4 kB of heap per replica on top of a bare RawNode,
        and the traffic of one group, with 10% allowed for noise
  busy  the interval of the ratio of commits per second reaches 1`,
		Example: `  raftdv-lab bench groups --assert                      # about three minutes
  raftdv-lab bench groups --rows=kill,stop --groups=10000 --trials=3`,
	}
	f := cmd.Flags()
	f.StringSliceVar(&cfg.Rows, "rows", cfg.Rows, "measurements to make")
	f.IntVar(&cfg.Groups, "groups", cfg.Groups, "number of groups for kill and stop")
	f.IntVar(&cfg.IdleGroups, "idle-groups", cfg.IdleGroups, "number of groups for idle")
	f.IntVar(&cfg.BusyGroups, "busy-groups", cfg.BusyGroups, "number of groups for busy")
	f.IntVar(&cfg.Clients, "clients", cfg.Clients, "number of clients of each busy group")
	f.IntVar(&cfg.Size, "size", cfg.Size, "entry size in bytes for busy; the hosts keep all entries in memory")
	f.IntVar(&cfg.Trials, "trials", cfg.Trials, "number of clusters of each system for kill, stop and busy")
	f.IntVar(&cfg.IdleTrials, "idle-trials", cfg.IdleTrials, "number of clusters of each system for idle")
	f.DurationVar(&cfg.Duration, "duration", cfg.Duration, "duration of one measurement of idle or busy")
	f.StringVar(&cfg.Dir, "dir", "", "parent of the hosts' data directories (default: the temporary directory)")
	cli.Complete(cmd, "rows", cfg.Rows...)
	return processBench(cmd, &cfg, manygroups.Check, manygroups.Serve, func(command []string, report func(measure.Result)) error {
		cfg.Command, cfg.Progress = command, measure.Progress(cmd.ErrOrStderr())
		return manygroups.Run(cmd.Context(), cfg, report)
	})
}
