package main

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/spf13/cobra"
	"go.uber.org/zap"
	"golang.org/x/net/netutil"

	"go.etcd.io/etcd/client/pkg/v3/logutil"

	"github.com/raftdv/dv/internal/base/limit"
	"github.com/raftdv/dv/internal/ops/cli"
	"github.com/raftdv/dv/internal/ops/sidecar"
)

// userEnv is the environment variable that provides the default of --user. Unlike a flag, it does
// not expose the password to other users of the host.
const userEnv = "RAFTDV_USER"

// maxMetricsConnections limits the connections to --listen-metrics. Further clients wait.
const maxMetricsConnections = 64

// sidecarOptions holds the flags of "raftdv sidecar".
type sidecarOptions struct {
	sidecar.Config
	manifest string
	metrics  string
	pid      int
}

func newSidecarCmd() *cobra.Command {
	var o sidecarOptions
	cmd := &cobra.Command{
		Use:   "sidecar [-- ETCD_FLAGS...]",
		Short: "Add fast failover to a stock etcd member without modifying or restarting it",
		Long: `Sidecar monitors the etcd member on this host. Run one sidecar next to each member. When
the leader's process exits, is stopped, or stalls on its disk, the sidecars agree on a
successor and make it campaign immediately. Stopping a sidecar does not affect etcd.

The sidecar takes addresses, certificates and timeouts from the member's configuration.
Identify the member with --from-manifest, with --from-pid, or by passing etcd's flags
after "--". If the host runs only one member, the sidecar finds it automatically.

Sidecars communicate over UDP on the peer port plus one. See docs/operators/sidecar.md for details.`,
		Example: `  raftdv sidecar --from-manifest /etc/kubernetes/manifests/etcd.yaml --dry-run
  raftdv sidecar --from-pid 1234 --listen-metrics 127.0.0.1:2384
  raftdv sidecar -- --config-file /var/lib/rancher/k3s/server/db/etcd/config`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && cmd.ArgsLenAtDash() != 0 {
				return fmt.Errorf("unexpected argument %q: pass etcd's flags after --", args[0])
			}
			return nil
		},
		RunE: o.run,
	}

	f := cmd.Flags()
	f.StringVar(&o.manifest, "from-manifest", "",
		"read the member's configuration from this static pod manifest (kubeadm, RKE2)")
	f.IntVar(&o.pid, "from-pid", 0,
		"read the member's configuration from this process; the sidecar follows the member across restarts")
	f.IntSliceVar(&o.Owners, "etcd-uid", nil,
		"user IDs that the member may run as (default: root, etcd, the current user, and the owner of --from-pid)")

	f.BoolVar(&o.DryRun, "dry-run", false, "log when the member would be asked to campaign, but do not ask it")
	f.DurationVar(&o.SuspectAfter, "suspect-after", 0,
		"how long the leader's process may be stopped before it is replaced (default: no delay; "+
			"if etcd's --election-timeout exceeds 1000, only a leader that has exited is replaced)")
	f.IntVar(&o.Port, "port", 0, "UDP port of all sidecars (default: each member's peer port plus one)")
	f.StringVar(&o.metrics, "listen-metrics", "",
		"host:port on which to serve /metrics and the state shown by \"raftdv status\" (default: disabled)")

	f.StringVar(&o.Access.Endpoint, "endpoint", "",
		"client URL of the member (default: one of its --listen-client-urls, preferring loopback)")
	f.StringVar(&o.Access.TLS.TrustedCAFile, "cacert", "", "CA bundle for --endpoint (default: the member's --trusted-ca-file)")
	f.StringVar(&o.Access.TLS.CertFile, "cert", "",
		"client certificate for --endpoint (default: the member's --cert-file)")
	f.StringVar(&o.Access.TLS.KeyFile, "key", "", "private key for --cert")
	f.StringVar(&o.Access.User, "user", "", "name:password for etcd authentication (default: $"+userEnv+")")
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

func (o *sidecarOptions) settings(flags []string) (s sidecar.Settings, err error) {
	manifest := o.manifest != ""
	pid := o.pid != 0
	flagged := len(flags) > 0

	switch {
	case manifest && pid, flagged && (manifest || pid):
		err = errors.New("use only one of --from-manifest, --from-pid, and etcd flags after --")
	case manifest:
		s, err = sidecar.FromManifest(o.manifest)
	case pid:
		s, err = sidecar.FromPid(o.pid)
	case flagged:
		s, err = sidecar.FromFlags(flags, nil, nil)
	default:
		// A failed search is no usage error. At boot, the member may not have started yet.
		return sidecar.Find(o.Owners)
	}
	return s, cli.Usage(err)
}

func (o *sidecarOptions) run(cmd *cobra.Command, flags []string) (err error) {
	if o.Owners == nil {
		o.Owners = o.defaultOwners()
	}
	o.Settings, err = o.settings(flags)
	if err != nil {
		return err
	}

	o.Access.User = cmp.Or(o.Access.User, os.Getenv(userEnv))
	o.Access.User, o.Access.Password, _ = strings.Cut(o.Access.User, ":")

	o.Logger, err = logutil.CreateDefaultZapLogger(zap.InfoLevel)
	if err != nil {
		return err
	}
	o.Logger = o.Logger.WithOptions(zap.WithCaller(false))

	// Sidecars exchange only a few bytes, so quic-go's warning about small socket buffers is
	// irrelevant.
	os.Setenv("QUIC_GO_DISABLE_RECEIVE_BUFFER_WARNING", "true")

	if o.metrics != "" {
		l, err := net.Listen("tcp", o.metrics)
		if err != nil {
			return cli.UsageUnlessBindFailed(fmt.Errorf("--listen-metrics: %w", err))
		}

		registry := prometheus.NewRegistry()
		registry.MustRegister(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
		o.Metrics = registry

		// The sidecar adds the page with its state.
		mux := http.NewServeMux()
		mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
		o.Pages = mux

		server := limit.Server(mux)
		defer server.Close()
		go func() { _ = server.Serve(netutil.LimitListener(l, maxMetricsConnections)) }()
	}
	return sidecar.Run(cmd.Context(), o.Config)
}
