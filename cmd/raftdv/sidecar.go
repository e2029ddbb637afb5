package main

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/logutil"

	"github.com/raftdv/dv/internal/sidecar"
)

// userEnv has name:password where a flag would show it to all users of a host.
const userEnv = "RAFTDV_USER"

// metricsHeaderTimeout bounds how long a client of --listen-metrics may take to send its headers.
const metricsHeaderTimeout = 10 * time.Second

// sidecarOptions are the flags of raftdv sidecar.
type sidecarOptions struct {
	sidecar.Config
	manifest, metrics string
	pid               int
}

func newSidecarCmd() *cobra.Command {
	var o sidecarOptions
	cmd := &cobra.Command{
		Use:   "sidecar [-- ETCD'S FLAGS]",
		Short: "Give a member of stock etcd fast failover, without changing or restarting it",
		Long: `Sidecar runs an observer for the member of etcd on this host. Run one beside each
member. When the leader's process ends, is stopped, or waits for its disk, the observers
agree on a successor and tell it to campaign at once. Ending an observer leaves plain etcd.

Addresses, certificates and timers are the member's own. Name it by one of --from-manifest,
--from-pid, or etcd's flags after --. If the host has one member only, it is found.
Observers talk over UDP, one above the peer port. docs/beside.md has the rest.`,
		Example: `  raftdv sidecar --from-manifest /etc/kubernetes/manifests/etcd.yaml --dry-run
  raftdv sidecar --from-pid 1234 --listen-metrics 127.0.0.1:2384
  raftdv sidecar -- --config-file /var/lib/rancher/k3s/server/db/etcd/config`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && cmd.ArgsLenAtDash() != 0 {
				return fmt.Errorf("%q: etcd's flags stand after --", args[0])
			}
			return nil
		},
		RunE: o.run,
	}
	f := cmd.Flags()
	f.StringVar(&o.manifest, "from-manifest", "", "the static pod of the member (kubeadm, RKE2)")
	f.IntVar(&o.pid, "from-pid", 0, "the member's process as it runs now; later ones are followed")
	f.IntSliceVar(&o.Owners, "etcd-uid", nil, "users that the member may run as (default: root, etcd, this user, and that of --from-pid)")
	f.BoolVar(&o.DryRun, "dry-run", false, "only log when the member would be told to campaign")
	f.DurationVar(&o.SuspectAfter, "suspect-after", 0, "how long a leader may be stopped (default: not at all, but with --election-timeout above 1000 only an ended leader is replaced)")
	f.IntVar(&o.Port, "port", 0, "UDP port of all observers (default: one above each member's peer port)")
	f.StringVar(&o.metrics, "listen-metrics", "", "host:port at which to serve /metrics and raftdv status (default none)")
	f.StringVar(&o.Access.Endpoint, "endpoint", "", "client URL of the member (default: its own, on loopback if it has one there)")
	f.StringVar(&o.Access.TLS.TrustedCAFile, "cacert", "", "CA bundle for that URL (default: the member's --trusted-ca-file)")
	f.StringVar(&o.Access.TLS.CertFile, "cert", "", "client certificate for that URL (default: the member's --cert-file)")
	f.StringVar(&o.Access.TLS.KeyFile, "key", "", "key of --cert")
	f.StringVar(&o.Access.User, "user", "", "name:password, where authentication is on (default: $"+userEnv+")")
	cmd.MarkFlagsRequiredTogether("cert", "key")
	return cmd
}

func (o *sidecarOptions) defaultOwners() []int {
	owners := []int{0, os.Getuid()}
	if u, err := user.Lookup("etcd"); err == nil {
		if uid, err := strconv.Atoi(u.Uid); err == nil {
			owners = append(owners, uid)
		}
	}
	if uid, err := sidecar.Owner(o.pid); err == nil {
		owners = append(owners, uid)
	}
	return slices.Compact(owners)
}

func (o *sidecarOptions) settings(flags []string) (sidecar.Settings, error) {
	switch manifest, pid, flagged := o.manifest != "", o.pid != 0, len(flags) > 0; {
	case manifest && pid, flagged && (manifest || pid):
		return nil, errors.New("name the member in one way: --from-manifest, --from-pid, or its flags after --")
	case manifest:
		return sidecar.FromManifest(o.manifest)
	case pid:
		return sidecar.FromPid(o.pid)
	case flagged:
		return sidecar.FromFlags(flags, nil, nil)
	}
	return sidecar.Find(o.Owners)
}

func (o *sidecarOptions) run(cmd *cobra.Command, flags []string) (err error) {
	if o.Owners == nil {
		o.Owners = o.defaultOwners()
	}
	if o.Settings, err = o.settings(flags); err != nil {
		return err
	}
	if o.Access.User == "" {
		o.Access.User = os.Getenv(userEnv)
	}
	o.Access.User, o.Access.Password, _ = strings.Cut(o.Access.User, ":")
	if o.Logger, err = logutil.CreateDefaultZapLogger(zap.InfoLevel); err != nil {
		return err
	}
	o.Logger = o.Logger.WithOptions(zap.WithCaller(false))
	// Reports are a few bytes: the library's warning about small socket buffers would only worry people.
	os.Setenv("QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING", "true")
	if o.metrics != "" {
		l, err := net.Listen("tcp", o.metrics)
		if err != nil {
			return fmt.Errorf("--listen-metrics: %w", err)
		}
		registry, mux := prometheus.NewRegistry(), http.NewServeMux()
		registry.MustRegister(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
		mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
		server := &http.Server{Handler: mux, ReadHeaderTimeout: metricsHeaderTimeout}
		defer server.Close()
		go server.Serve(l)
		o.Metrics, o.Pages = registry, mux
	}
	return sidecar.Run(cmd.Context(), o.Config)
}
