package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/integration/bench/clusterbench"
	"github.com/raftdv/dv/internal/ops/cli"
)

func newBenchLargeCmd() *cobra.Command {
	cfg := clusterbench.DefaultLarge()
	var list strings.Builder
	var names []string
	for _, row := range clusterbench.LargeRows() {
		fmt.Fprintf(&list, "  %-15s %-5v %s\n", row.Name, clusterbench.LargeLimit(row.Name), row.What)
		names = append(names, row.Name)
	}

	cmd := &cobra.Command{
		Use:   "large",
		Short: "Compare the duration of large or rare operations with stock etcd",
		Long: `Large runs three members each of stock etcd and etcd-dv, with mutual TLS between the members.
The two clusters take turns at each operation. Its outcome is checked, and if that is wrong,
the exit code is 1. A member has started once it answers a linearizable read. During a burst,
which goes to the leader, a client of a follower makes small puts.

Rows, with the most time that --assert allows as a multiple of stock etcd's:
` + list.String() + `
These sizes and limits are those of the default --keys and --burst. This benchmark needs
root, an idle machine and 12 GB of memory. Without root, it is reported as skipped.`,
		Example: `  raftdv-lab bench large --assert # about ten minutes
  raftdv-lab bench large --rows=restart,replace --keys=2000000
  raftdv-lab bench large --rows=burst,burst-10ms,burst-50ms --turns=12`,
	}

	f := cmd.Flags()
	f.StringSliceVar(&cfg.Rows, "rows", nil, "comma-separated rows to measure (default all)")
	f.IntVar(&cfg.Keys, "keys", cfg.Keys, "number of keys, a multiple of 10000; scales all rows but the bursts")
	f.IntVar(&cfg.Burst, "burst", cfg.Burst, "number of puts in a burst")
	f.IntVar(&cfg.Turns, "turns", cfg.Turns, "number of measurements of each system; some slow rows get half as many")
	cli.Complete(cmd, "rows", names...)

	cmd = clusterBench(cmd, &cfg.Programs, preset(clusterbench.RunLarge, &cfg))
	f.Lookup("peer-tls").Hidden = true
	return cmd
}
