//go:build patched

package main

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"go.uber.org/zap"

	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver"

	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/process"
	"github.com/raftdv/dv/raftdv/etcdhook"
)

// restoreSettings undoes the test's calls of etcdhook.Configure when the test ends.
func restoreSettings(t *testing.T) {
	before, _ := process.Current()
	t.Cleanup(func() { process.Configure(before) })
}

// embeddedConfigs returns the configurations of a cluster whose members use Unix sockets.
func embeddedConfigs(t *testing.T, size int) (configs []*embed.Config) {
	t.Chdir(t.TempDir())
	socket := func(name string, i int) url.URL { return url.URL{Scheme: "unix", Host: fmt.Sprint(name, ":", i)} }

	var members []string
	for i := range size {
		peerURL := socket("peer", i)
		members = append(members, fmt.Sprintf("m%d=%s", i, &peerURL))
	}

	for i := range size {
		cfg := embed.NewConfig()
		cfg.Name = fmt.Sprint("m", i)
		cfg.Dir = cfg.Name
		cfg.InitialCluster = strings.Join(members, ",")
		cfg.ListenPeerUrls = []url.URL{socket("peer", i)}
		cfg.AdvertisePeerUrls = cfg.ListenPeerUrls
		cfg.ListenClientUrls = []url.URL{socket("client", i)}
		cfg.AdvertiseClientUrls = cfg.ListenClientUrls
		cfg.ZapLoggerBuilder = embed.NewZapLoggerBuilder(zap.NewNop())
		configs = append(configs, cfg)
	}
	return configs
}

// startEmbedded starts a cluster in this process.
func startEmbedded(t *testing.T, size int) (servers []*etcdserver.EtcdServer) {
	for _, cfg := range embeddedConfigs(t, size) {
		etcd, err := embed.StartEtcd(cfg)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(etcd.Close)
		servers = append(servers, etcd.Server)
	}
	return servers
}

func TestEmbeddedServerReportsInvalidSettingsInTheEnvironment(t *testing.T) {
	restoreSettings(t)
	process.Reset()
	t.Setenv("ETCD_DV_FABRICS", "bogus")

	if _, err := embed.StartEtcd(embeddedConfigs(t, 1)[0]); err == nil || !strings.Contains(err.Error(), "bogus") {
		t.Errorf("StartEtcd returned %v, want an error about the fabric", err)
	}
}

// TiKV's PD takes the leadership in this way.
func TestEmbeddedFollowerCanTakeLeadership(t *testing.T) {
	restoreSettings(t)
	if err := etcdhook.Configure(etcdhook.Settings{Mode: etcdhook.ModeRequire}); err != nil {
		t.Fatal(err)
	}

	// At least two of the members are followers when they ask.
	for _, s := range startEmbedded(t, 3) {
		poll.NoError(t, s.Cfg.Name+" takes the leadership", func() error {
			ctx, cancel := context.WithTimeout(t.Context(), s.Cfg.ElectionTimeout())
			defer cancel()
			return s.MoveLeader(ctx, s.Lead(), uint64(s.MemberID()))
		})
	}
}

func TestCommandDropsTransferRequestsAndPlacesTheLeader(t *testing.T) {
	restoreSettings(t)
	if err := configure(parse([]string{"etcd-dv"})); err != nil {
		t.Fatal(err)
	}

	if got, _ := process.Current(); !got.DropTransferRequests || !got.Engine.Placement {
		t.Errorf("the settings are %+v, want placement, and transfer requests dropped", got)
	}
}
