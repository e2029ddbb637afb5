package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/integration/bench/clusterbench"
	"github.com/raftdv/dv/internal/ops/cli"
)

func newBenchKubernetesCmd() *cobra.Command {
	cfg := clusterbench.DefaultKubernetes()
	var list strings.Builder
	var names []string
	for _, row := range clusterbench.KubernetesRows() {
		fmt.Fprintf(&list, "  %-6s %s\n", row.Name, row.What)
		names = append(names, row.Name)
	}

	cmd := &cobra.Command{
		Use:   "kubernetes",
		Short: "Compare what a real Kubernetes API server sees and costs with stock etcd",
		Long: `Kubernetes runs three members each of stock etcd and etcd-dv, with mutual TLS on both ports.
Each cluster gets a kube-apiserver with default settings, which uses all its members. The
row idle measures the members' CPU time. In the others, 32 clients update and read
ConfigMaps of 2 KiB, first at 200 requests per second, and then update them as fast as they
can. If a request fails or a read is stale, the exit code is 1.

Rows:
` + list.String() + `
Syncs and round trips are emulated. This benchmark needs root, an idle machine and
kube-apiserver. Without root, it is reported as skipped.`,
		Example: `  raftdv-lab bench kubernetes --assert # about eight minutes
  raftdv-lab bench kubernetes --rows=zones --apiserver=/opt/kubernetes/kube-apiserver`,
	}

	f := cmd.Flags()
	f.StringVar(&cfg.APIServer, "apiserver", cfg.APIServer, "path of the API server")
	f.StringSliceVar(&cfg.Rows, "rows", nil, "comma-separated rows to measure (default all)")
	f.DurationVar(&cfg.Rest, "rest", cfg.Rest, "time between the start of the API servers and the first turn of idle")
	f.IntVar(&cfg.Pairs, "pairs", cfg.Pairs, "number of clusters of each system for each row")
	f.IntVar(&cfg.Turns, "turns", cfg.Turns, "number of measurements of each cluster")
	cli.Complete(cmd, "rows", names...)

	cmd = clusterBench(cmd, &cfg.Programs, preset(clusterbench.RunKubernetes, &cfg))
	f.Lookup("peer-tls").Hidden = true
	return cmd
}
