package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/cli"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

var errOverruleOne = errors.New("overrule: pass the client URL of exactly one member, whose data you want to keep")

func newOverruleCmd() *cobra.Command {
	var cfg adminclient.Config
	cmd := &cobra.Command{
		Use:   "overrule",
		Short: "Make an unfit or damaged member serve its data",
		Long: `Overrule makes the member at the one endpoint serve clients and send snapshots, although
the data check has found it unfit or damaged. Use it if the majority has the wrong data, or
if nothing but this member's snapshot can restore the quorum. Compare the members' data with
"raftdv diff" first: whoever receives a snapshot takes all its records for the right ones.

The member still fails requests for the records that it knows to be damaged. The decision
survives restarts, and ends once the damage is gone or all voters have the same data.
If etcd authentication is enabled, --user must have the role root.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			// A list of all endpoints would switch the protection off at members that are really wrong.
			if len(cfg.Endpoints) > 1 {
				return cli.Usage(errOverruleOne)
			}
			return forEachEndpoint(cfg, func(a *adminclient.Client, endpoint string) error {
				return overrule(cmd.Context(), a, endpoint, cmd.OutOrStdout())
			})
		},
	}

	adminclient.AddFlags(cmd.Flags(), &cfg, "client URL of the member whose data is right")
	return cmd
}

func overrule(ctx context.Context, a *adminclient.Client, endpoint string, w io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	ctx, client, conn, err := a.Connect(ctx, endpoint)
	if err != nil {
		return err
	}
	defer conn.Close()

	r, err := client.Overrule(ctx, &adminpb.OverruleRequest{})
	if err != nil {
		return explainAdminError(err)
	}
	fmt.Fprintf(w, "%s: serves clients and sends snapshots although it is %s\n",
		endpoint, strings.Join(r.GetFaults(), " and "))
	return nil
}
