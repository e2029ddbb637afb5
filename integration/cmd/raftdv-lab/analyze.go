package main

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/integration/dataflow"
	"github.com/raftdv/dv/integration/rig/yamlfile"
	"github.com/raftdv/dv/internal/ops/cli"
)

func newAnalyzeCmd() *cobra.Command {
	var dot string
	cmd := &cobra.Command{
		Use:   "analyze FLOW.yaml",
		Short: "Find the coordination that a dataflow needs",
		Long: `Analyze reads an annotated dataflow. It prints the label of each stream, the anomalies that
unordered delivery can cause with their derivations, and the cheapest coordination that
prevents them: none, seals or total order.

An anomaly does not affect the exit code. See docs/research/coordination.md for the file
format and the rules.`,
		Example: `  raftdv-lab analyze integration/dataflow/flows/wordcount.yaml
  raftdv-lab analyze integration/dataflow/flows/raft.yaml --dot raft.dot`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			data, err := yamlfile.Read(args[0])
			if err != nil {
				return cli.Usage(err)
			}
			flow, err := dataflow.Parse(args[0], data)
			if err != nil {
				return cli.Usage(fmt.Errorf("invalid flow:\n%w", err))
			}
			result := dataflow.Analyze(flow)
			if dot != "" {
				if err := os.WriteFile(dot, []byte(result.DOT()), 0o666); err != nil {
					return fmt.Errorf("write drawing: %w", err)
				}
			}
			_, err = fmt.Fprint(cmd.OutOrStdout(), result)
			return err
		},
	}
	cmd.Flags().StringVar(&dot, "dot", "", "write a drawing of the flow to this `file`, in Graphviz's DOT language")
	return cmd
}
