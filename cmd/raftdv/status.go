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

	"github.com/raftdv/dv/internal/adminclient"
	"github.com/raftdv/dv/internal/sidecar"
	"github.com/raftdv/dv/raftdv"
)

type statusConfig struct {
	adminclient.Config
	json, watch bool
}

func newStatusCmd() *cobra.Command {
	var cfg statusConfig
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show how the members of a cluster reach each other",
		Long: `Status asks the admin API of each endpoint (gRPC service raftdv.v1.Admin; if that
cannot be had, ` + raftdv.DebugPath + `) and prints what its transport knows: the fabrics of
the member, elections, and for each peer the fabric that messages take, since when
it is heard, the silence after which it is suspected, round-trip time, queues,
losses, and why a better one is not used. An
endpoint is a URL of --listen-client-urls or --listen-metrics-urls. It fails if
an endpoint does not answer. With etcd's authentication on, the admin API wants
--user; without it only ` + raftdv.DebugPath + ` is read.

An endpoint may also be the --listen-metrics of raftdv sidecar: then it prints the
state of that observer, which has nothing to --watch.

With --watch it then goes on to print what happens, as it happens, until it is
interrupted: routes that change, links that go up or down, peers that are heard
or not, suspicions and elections. A member that is gone is waited for.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runStatus(cmd.Context(), cfg, cmd.OutOrStdout())
		},
	}
	f := cmd.Flags()
	addEndpointFlags(f, &cfg.Config, "client or metrics URLs of the members to ask")
	f.BoolVar(&cfg.json, "json", false, "print JSON: a list of endpoints with their states")
	f.BoolVar(&cfg.watch, "watch", false, "go on and print what happens; with --json a JSON object for each event")
	return cmd
}

// addEndpointFlags says whom to ask, and how.
func addEndpointFlags(f *pflag.FlagSet, cfg *adminclient.Config, endpoints string) {
	f.StringSliceVar(&cfg.Endpoints, "endpoints", []string{adminclient.DefaultEndpoint}, endpoints)
	f.DurationVar(&cfg.Timeout, "timeout", adminclient.DefaultTimeout, "how long an endpoint may take")
	f.StringVar(&cfg.TLS.TrustedCAFile, "cacert", "", "verify the members' certificates with this CA bundle")
	f.StringVar(&cfg.TLS.CertFile, "cert", "", "client certificate to show to the members")
	f.StringVar(&cfg.TLS.KeyFile, "key", "", "key of --cert")
	f.StringVar(&cfg.User, "user", "", "name[:password], where authentication is on")
	f.StringVar(&cfg.Password, "password", "", "password of --user, which then is a name alone")
	f.BoolVar(&cfg.SkipVerify, "insecure-skip-tls-verify", false, "accept any certificate")
}

// endpointStatus is what one endpoint answered.
type endpointStatus struct {
	Endpoint string         `json:"endpoint"`
	Error    string         `json:"error,omitempty"`
	Members  []raftdv.State `json:"members"`
	Sidecar  *sidecar.State `json:"sidecar,omitempty"`
}

func runStatus(ctx context.Context, cfg statusConfig, w io.Writer) error {
	a, err := adminclient.New(cfg.Config)
	if err != nil {
		return err
	}
	defer a.Close()
	if cfg.watch {
		return (&watcher{Client: a, json: cfg.json, w: w}).run(ctx)
	}
	all := make([]endpointStatus, len(a.Endpoints))
	errs := make([]error, len(all))
	var wg sync.WaitGroup
	for i, e := range a.Endpoints {
		wg.Go(func() { all[i], errs[i] = fetchStatus(ctx, a, e) })
	}
	wg.Wait()
	return errors.Join(append(errs, writeAll(w, all, cfg.json))...)
}

func fetchStatus(ctx context.Context, a *adminclient.Client, endpoint string) (endpointStatus, error) {
	members, err := a.States(ctx, endpoint)
	s := endpointStatus{Endpoint: endpoint, Members: append([]raftdv.State{}, members...)}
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
