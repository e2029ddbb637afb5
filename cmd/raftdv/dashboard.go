package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/cli"
	"github.com/raftdv/dv/internal/ops/dashboard"
)

func newDashboardCmd() *cobra.Command {
	var cfg dashboard.Config
	cmd := &cobra.Command{
		Use:   "dashboard",
		Short: "Serve a live web dashboard for a running cluster",
		Long: `Dashboard serves a read-only web page that shows the live state of a cluster: members,
the leader, routes and broken links, elections, commit latency, and suspected members.
It runs until interrupted. One endpoint is enough if the other members are reachable
at their advertised client URLs.

With --cert, --user or a Unix socket, the printed URL contains a random token, without which
the page is refused. Otherwise anyone who can reach --listen sees the cluster's state. The
page has no TLS. Keys and values are never read.`,
		Example: `  raftdv dashboard --endpoints=https://10.0.0.11:2379 --cacert=ca.crt --cert=client.crt --key=client.key`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			d, err := dashboard.Start(cfg)
			if err != nil {
				return cli.UsageUnlessBindFailed(err)
			}
			defer d.Close()

			if d.Public() {
				lacks := "TLS or authentication"
				if d.HasToken() {
					lacks = "TLS"
				}
				fmt.Fprintf(cmd.ErrOrStderr(),
					"raftdv: warning: the dashboard on %s is reachable from other hosts without %s\n", cfg.Listen, lacks)
			}
			fmt.Fprintf(cmd.OutOrStdout(), "Serving the dashboard at %s until Ctrl-C.\n", d.URL())

			<-cmd.Context().Done()
			return nil
		},
	}

	f := cmd.Flags()
	adminclient.AddFlags(f, &cfg.Client, "client URLs of one or more members")
	f.StringVar(&cfg.Listen, "listen", dashboard.DefaultListen,
		"host:port to serve the dashboard on; port 0 picks a free port")
	f.StringSliceVar(&cfg.Hosts, "allow-host", nil,
		"host names to accept in requests, in addition to localhost and IP addresses")
	f.StringVar(&cfg.TokenFile, "token-file", "",
		"keep the URL's token in this file, which is created if necessary, instead of choosing one at each start")
	return cmd
}
