package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/cli"
	"github.com/raftdv/dv/internal/ops/sidecar"
	"github.com/raftdv/dv/raftdv/status"
)

// These exit codes report the verdict. Code 1 means that there is none, and the Go runtime uses 2.
const (
	exitDegraded    = 3
	exitUnavailable = 4
)

var errNoState = errors.New("no member knows its cluster yet: wait until one has started, or pass other endpoints")

type statusConfig struct {
	adminclient.Config
	details bool
	json    bool
	watch   bool
}

func newStatusCmd() *cobra.Command {
	var cfg statusConfig
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show whether a cluster is healthy, and what to do if it is not",
		Long: `Status prints whether the cluster is healthy, degraded or unavailable, and how many
further failures it tolerates. It then lists each member with its role, its lag in
entries, the time that its disk takes to sync, and what is wrong with it. Findings about
a member's data or behavior follow, and advice for each problem.

One endpoint is enough. If a member is unreachable or cut off, status also asks the other
members at their advertised client URLs. After the first answer, it waits for the rest
for a fifth of --timeout.

The exit status is 0 if the cluster is healthy, 3 if it is degraded, 4 if it is
unavailable, and 1 if status could not find out or was used incorrectly.

With --details, status also prints the transport state of the member at each endpoint:
its fabrics and its election state and, for each peer, the route, how long the peer has
been active, the suspicion timeout, round-trip time, queue length, losses, and why a
preferred fabric is not in use.

An endpoint is one of a member's --listen-client-urls or --listen-metrics-urls. Status
calls the gRPC service raftdv.v1.Admin and falls back to ` + status.DebugPath + `. If etcd
authentication is enabled or clients use TLS, pass a client URL and the same
credentials as to etcdctl.

An endpoint can also be the --listen-metrics address of "raftdv sidecar". Status then
prints the state of the sidecar, which does not support --watch. Sidecars, programs that
use the library, and older members do not report health. If no endpoint does, status
prints their details without a verdict, and fails if any of them does not respond.

With --watch, status needs client URLs. It runs until interrupted and prints events:
changes of health and of routes, links going up or down, peers becoming active or
inactive, suspicions, elections and, with ordered delivery, views, episodes of bypassing
and digest mismatches. It reconnects to members that become unreachable.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runStatus(cmd.Context(), cfg, cmd.OutOrStdout())
		},
	}

	f := cmd.Flags()
	addEndpointFlags(f, &cfg.Config, "client or metrics URLs of the members to query")
	f.BoolVar(&cfg.details, "details", false, "also print the transport state of the member at each endpoint")
	f.BoolVar(&cfg.json, "json", false, "print the endpoints, their states and the assessment as JSON")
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
	bindEndpointVariables(f)
}

// endpointStatus is the response of one endpoint.
type endpointStatus struct {
	Endpoint string          `json:"endpoint"`
	Error    string          `json:"error,omitempty"`
	Members  []status.Member `json:"members"`
	Sidecar  *sidecar.State  `json:"sidecar,omitempty"`
	// Assessment describes the whole cluster, and is the same for all endpoints.
	Assessment *status.Assessment `json:"assessment,omitempty"`
}

// err returns an error that names the endpoint if it has failed, and otherwise nil.
func (e *endpointStatus) err() error {
	if e.Error == "" {
		return nil
	}
	return fmt.Errorf("%s: %s", e.Endpoint, e.Error)
}

func runStatus(ctx context.Context, cfg statusConfig, w io.Writer) error {
	a, err := adminclient.New(cfg.Config)
	if err != nil {
		return err
	}
	defer a.Close()

	if cfg.watch {
		watch := &watcher{Client: a, details: cfg.details, json: cfg.json, w: w}
		return watch.run(ctx)
	}

	s := &survey{client: a, grace: a.Timeout / graceDivisor}
	s.run(ctx)
	if err := ctx.Err(); err != nil {
		return err
	}

	assessment := assess(s.states())
	if assessment == nil {
		return reportWithoutVerdict(w, cfg, s.given)
	}
	if err := s.checkOneCluster(); err != nil {
		return err
	}
	if err := writeAll(w, cfg, assessment, s.given); err != nil {
		return err
	}
	return verdictError(assessment.Verdict)
}

// assess returns the assessment of the states, or nil if none of them includes health.
func assess(states []status.Member) *status.Assessment {
	a, ok := status.Assess(states...)
	if !ok {
		return nil
	}
	return &a
}

// verdictError returns the error that makes the process exit with the verdict's code.
func verdictError(verdict status.Condition) error {
	err := fmt.Errorf("the cluster is %s", verdict)
	switch verdict {
	case status.Healthy:
		return nil
	case status.Degraded:
		return cli.Exit(exitDegraded, err)
	}
	return cli.Exit(exitUnavailable, err)
}

// reportWithoutVerdict writes the responses of endpoints of which none reports health. No endpoint can
// then speak for another, so each one that has failed is an error.
func reportWithoutVerdict(w io.Writer, cfg statusConfig, all []endpointStatus) error {
	var errs []error
	for _, e := range all {
		if err := e.err(); err != nil {
			errs = append(errs, err)
		}
	}

	// The text would consist of the error alone, which the caller prints.
	if len(all) == 1 && len(errs) == 1 && !cfg.json {
		return errs[0]
	}

	// Success would tell a script that a cluster is healthy although its members are only starting.
	if len(errs) == 0 && !slices.ContainsFunc(all, neverReportsHealth) {
		errs = append(errs, errNoState)
	}

	errs = append(errs, writeAll(w, cfg, nil, all))
	return errors.Join(errs...)
}

// neverReportsHealth reports whether the endpoint is a sidecar, or a running member without health.
func neverReportsHealth(e endpointStatus) bool {
	return e.Sidecar != nil || slices.ContainsFunc(e.Members, func(m status.Member) bool { return m.Health == nil })
}

func writeAll(w io.Writer, cfg statusConfig, a *status.Assessment, all []endpointStatus) error {
	if !cfg.json {
		return writeReport(w, a, all, cfg.details, time.Now())
	}

	for i := range all {
		all[i].Assessment = a
	}
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	return enc.Encode(all)
}
