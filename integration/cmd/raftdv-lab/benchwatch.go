package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/integration/bench/clusterbench"
	"github.com/raftdv/dv/internal/ops/cli"
)

func newBenchWatchCmd() *cobra.Command {
	cfg := clusterbench.DefaultWatch()
	var list strings.Builder
	var names []string
	for _, row := range clusterbench.WatchRows() {
		fmt.Fprintf(&list, "  %-11s %s\n", row.Name, row.What)
		names = append(names, row.Name)
	}

	cmd := &cobra.Command{
		Use:   "watch",
		Short: "Compare the waits of locks and of watches that are behind with stock etcd",
		Long: `Watch runs three members each of stock etcd and etcd-dv on loopback, with mutual TLS on both
ports. The two clusters take turns under each load. The history consists of puts of 2.5 KiB.
If a watch skips, repeats or reorders an event, or if two clients hold the lock at once, the
exit code is 1. A turn during which the leader changes is repeated.

Rows:
` + list.String() + `
The goals of --assert apply on the tmpfs, and assume the default --history. "bench disk
--help" explains the other disks. They need root, and are reported as skipped without it.`,
		Example: `  raftdv-lab bench watch --assert # a few minutes
  raftdv-lab bench watch --disk=tmpfs --rows=past,lock
  raftdv-lab bench watch --disk=sync:2ms --pairs=4 --stock=old/etcd-dv`,
	}

	f := cmd.Flags()
	f.StringSliceVar(&cfg.Rows, "rows", nil, "comma-separated rows to measure (default all)")
	f.StringSliceVar(&cfg.Disks, "disk", cfg.Disks, "disks to measure: tmpfs, sync:DELAY or block:DELAY")
	f.IntVar(&cfg.History, "history", cfg.History, "number of revisions in the history")
	f.IntVar(&cfg.Pairs, "pairs", cfg.Pairs, "number of clusters of each system on each disk")
	f.IntVar(&cfg.Turns, "turns", cfg.Turns, "number of measurements of each cluster in each row")
	cli.Complete(cmd, "rows", names...)
	cli.Complete(cmd, "disk", cfg.Disks...)

	cmd = clusterBench(cmd, &cfg.Programs, preset(clusterbench.RunWatch, &cfg))
	f.Lookup("peer-tls").Hidden = true
	return cmd
}
