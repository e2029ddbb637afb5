package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/raftdv/dv/internal/dashboard"
)

func newDashboardCmd() *cobra.Command {
	var cfg dashboard.Config
	cmd := &cobra.Command{
		Use:   "dashboard",
		Short: "Serve a live page about a running cluster",
		Long: `Dashboard serves a page that shows a cluster as it runs, until Ctrl-C: members, who
leads, the route of each pair and what is cut, elections with their rounds, commit
latency, and suspicions. It only reads. One endpoint is enough if the members can
be reached at the client URLs that they advertise.

The page asks for no password: whoever can reach --listen sees what the user of
--cert or --user may see of the cluster. Keys and values are never read.`,
		Example: `  raftdv dashboard --endpoints=https://10.0.0.11:2379 --cacert=ca.crt --cert=client.crt --key=client.key`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			d, err := dashboard.Start(cfg)
			if err != nil {
				return err
			}
			defer d.Close()
			if d.Public() {
				fmt.Fprintf(cmd.ErrOrStderr(), "raftdv: whoever reaches %s can see the page, without TLS or a password\n", cfg.Listen)
			}
			fmt.Fprintf(cmd.OutOrStdout(), "The dashboard is at %s until Ctrl-C.\n", d.URL())
			<-cmd.Context().Done()
			return nil
		},
	}
	f := cmd.Flags()
	addEndpointFlags(f, &cfg.Ask, "client URLs of one or more members")
	f.StringVar(&cfg.Listen, "listen", dashboard.DefaultListen, "host:port of the page; port 0 finds a free one")
	f.StringSliceVar(&cfg.Hosts, "allow-host", nil, "names by which browsers may ask for the page, besides localhost and IP addresses")
	return cmd
}
