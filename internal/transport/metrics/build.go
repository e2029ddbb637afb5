package metrics

import (
	"runtime/debug"
	"strconv"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftdv/dv/internal/network"
)

// modulePath identifies this module in a binary's build information.
const modulePath = "github.com/raftdv/dv"

var descBuild = prometheus.NewDesc(namespace+"_build_info",
	"Always 1. The labels give the raftdv version and the range of supported wire versions.",
	[]string{"version", "revision", "wire_min", "wire_max"}, nil)

// A buildInfo exports raftdv_build_info. That metric names no member, so the members that share a
// registry share one buildInfo, and the last of them unregisters it.
type buildInfo struct {
	registry prometheus.Registerer
	metric   prometheus.Metric

	mu    sync.Mutex // guards users, and is held while the last user unregisters
	users int
}

// acquireBuildInfo returns the buildInfo of r, and registers one if there is none. The caller must
// release it once.
func acquireBuildInfo(r prometheus.Registerer) (*buildInfo, error) {
	version, revision := buildVersion()
	metric := prometheus.MustNewConstMetric(descBuild, prometheus.GaugeValue, 1,
		version, revision, strconv.Itoa(network.WireMin), strconv.Itoa(network.WireMax))
	own := &buildInfo{registry: r, metric: metric, users: 1}

	for {
		b, err := registerOrReuse(r, own)
		if err != nil {
			return nil, err
		}
		if b == own {
			return b, nil
		}

		// The last user may have left since the registry returned b.
		if b.retain() {
			return b, nil
		}
	}
}

// retain adds a user. It returns false if b has been unregistered.
func (b *buildInfo) retain() bool {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.users == 0 {
		return false
	}
	b.users++
	return true
}

func (b *buildInfo) release() {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.users--
	if b.users > 0 {
		return
	}

	// If the program's Registerer keeps its collectors, later members must be able to retain b.
	if removed := b.registry.Unregister(b); !removed {
		b.users = 1
	}
}

// Describe implements prometheus.Collector.
func (b *buildInfo) Describe(ch chan<- *prometheus.Desc) { ch <- descBuild }

// Collect implements prometheus.Collector.
func (b *buildInfo) Collect(ch chan<- prometheus.Metric) { ch <- b.metric }

func buildVersion() (version, revision string) {
	version = "unknown"
	revision = "unknown"
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return version, revision
	}

	for _, m := range append([]*debug.Module{&info.Main}, info.Deps...) {
		if m.Path == modulePath && m.Version != "" {
			version = m.Version
		}
	}

	// The revision is that of the main module, which may be a program that only imports this one.
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" && info.Main.Path == modulePath {
			revision = s.Value
		}
	}
	return version, revision
}
