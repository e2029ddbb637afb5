package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/sidecar"
	"github.com/raftdv/dv/raftdv/status"
)

type statusConfig struct {
	adminclient.Config
	json  bool
	watch bool
}

func newStatusCmd() *cobra.Command {
	var cfg statusConfig
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the transport state of cluster members",
		Long: `Status prints the transport state of the member at each endpoint: its fabrics and its
election state and, for each peer, the route, how long the peer has been active, the
suspicion timeout, round-trip time, queue length, losses, and why a preferred fabric
is not in use. It fails if any endpoint does not respond.

An endpoint is one of a member's --listen-client-urls or --listen-metrics-urls. Status
calls the gRPC service raftdv.v1.Admin and falls back to ` + status.DebugPath + `. If etcd
authentication is enabled or clients use TLS, pass a client URL and the same
credentials as to etcdctl.

An endpoint can also be the --listen-metrics address of "raftdv sidecar". Status then
prints the state of the sidecar, which does not support --watch.

With --watch, status needs client URLs. It runs until interrupted and prints events:
route changes, links going up or down, peers becoming active or inactive, suspicions,
elections and, with ordered delivery, views, episodes of bypassing and digest mismatches.
It reconnects to members that become unreachable.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runStatus(cmd.Context(), cfg, cmd.OutOrStdout())
		},
	}

	f := cmd.Flags()
	addEndpointFlags(f, &cfg.Config, "client or metrics URLs of the members to query")
	f.BoolVar(&cfg.json, "json", false, "print the endpoints and their states as JSON")
	f.BoolVar(&cfg.watch, "watch", false, "keep running and print events; with --json, print one object per line")
	return cmd
}

// addEndpointFlags adds the flags that select endpoints and credentials. The endpoints argument is
// the help text of --endpoints.
func addEndpointFlags(f *pflag.FlagSet, cfg *adminclient.Config, endpoints string) {
	f.StringSliceVar(&cfg.Endpoints, "endpoints", []string{adminclient.DefaultEndpoint}, endpoints)
	f.DurationVar(&cfg.Timeout, "timeout", adminclient.DefaultTimeout, "timeout for each endpoint")
	f.StringVar(&cfg.TLS.TrustedCAFile, "cacert", "", "verify the members' certificates with this CA bundle")
	f.StringVar(&cfg.TLS.CertFile, "cert", "", "client certificate to present to the members")
	f.StringVar(&cfg.TLS.KeyFile, "key", "", "private key for --cert")
	f.StringVar(&cfg.User, "user", "", "name[:password] for etcd authentication")
	f.StringVar(&cfg.Password, "password", "", "password for --user; if set, --user is only the name")
	f.BoolVar(&cfg.SkipVerify, "insecure-skip-tls-verify", false, "do not verify the members' certificates")
}

// endpointStatus is the response of one endpoint.
type endpointStatus struct {
	Endpoint string          `json:"endpoint"`
	Error    string          `json:"error,omitempty"`
	Members  []status.Member `json:"members"`
	Sidecar  *sidecar.State  `json:"sidecar,omitempty"`
}

func runStatus(ctx context.Context, cfg statusConfig, w io.Writer) error {
	a, err := adminclient.New(cfg.Config)
	if err != nil {
		return err
	}
	defer a.Close()

	if cfg.watch {
		watch := &watcher{Client: a, json: cfg.json, w: w}
		return watch.run(ctx)
	}

	all := make([]endpointStatus, len(a.Endpoints))
	errs := make([]error, len(all))
	var wg sync.WaitGroup
	for i, e := range a.Endpoints {
		wg.Go(func() { all[i], errs[i] = fetchStatus(ctx, a, e) })
	}
	wg.Wait()

	// The text would consist of the error alone, which the caller prints.
	if len(all) == 1 && errs[0] != nil && !cfg.json {
		return errs[0]
	}

	errs = append(errs, writeAll(w, all, cfg.json))
	return errors.Join(errs...)
}

func fetchStatus(ctx context.Context, a *adminclient.Client, endpoint string) (endpointStatus, error) {
	members, err := a.States(ctx, endpoint)

	// The JSON has an empty list for an endpoint without members, not null.
	s := endpointStatus{Endpoint: endpoint, Members: append([]status.Member{}, members...)}
	if errors.Is(err, adminclient.ErrNotFound) {
		s.Sidecar, err = fetchSidecarState(ctx, a, endpoint)
	}
	if err != nil {
		s.Error = err.Error()
		err = fmt.Errorf("%s: %w", endpoint, err)
	}
	return s, err
}

func writeAll(w io.Writer, all []endpointStatus, asJSON bool) error {
	if !asJSON {
		return writeStatus(w, all, time.Now())
	}

	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	return enc.Encode(all)
}
