package raftdv

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric"
)

func countMetrics(t *testing.T, g prometheus.Gatherer) (n int) {
	t.Helper()
	families, err := g.Gather()
	must(t, err)
	for _, f := range families {
		if strings.HasPrefix(f.GetName(), "raftdv_") {
			n++
		}
	}
	return n
}

func TestMetricsGoOnlyToTheGivenRegistryUntilStop(t *testing.T) {
	start := func(r prometheus.Registerer) (*Node, error) {
		rc, cfg := single(t)
		cfg.Registerer = r
		return StartNode(rc, onlyFirst, cfg)
	}

	without, err := start(nil)
	must(t, err)
	defer without.Stop()
	registry := prometheus.NewPedanticRegistry()
	n, err := start(registry)
	must(t, err)
	defer n.Stop()
	if got := countMetrics(t, prometheus.DefaultGatherer); got > 0 {
		t.Errorf("the default registry has %d metrics", got)
	}

	before := countMetrics(t, registry)
	_, err = start(registry)
	wantError(t, err, "register the metrics of member 1")
	if got := countMetrics(t, registry); got == 0 || got != before {
		t.Errorf("the registry has %d metrics after a clash, and had %d", got, before)
	}

	n.Stop()
	if got := countMetrics(t, registry); got > 0 {
		t.Errorf("%d metrics remain after Stop", got)
	}
}

func TestNodesWithDifferentIDsShareRegistry(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	start := func(id uint64) *Node {
		rc, cfg := single(t)
		rc.ID = id
		cfg.Network.Peers = map[fabric.MemberID]string{fabric.MemberID(id): cfg.Network.Peers[1]}
		cfg.Registerer = registry

		n, err := StartNode(rc, []raft.Peer{{ID: id}}, cfg)
		must(t, err)
		t.Cleanup(n.Stop)
		return n
	}

	first := start(1)
	start(2)
	wantMetricsOf(t, registry, "1", "2")

	first.Stop()
	wantMetricsOf(t, registry, "2")

	start(1)
	wantMetricsOf(t, registry, "1", "2")
}

// wantMetricsOf checks that the values of the label "local" are exactly the given sorted IDs.
func wantMetricsOf(t *testing.T, g prometheus.Gatherer, want ...string) {
	t.Helper()
	families, err := g.Gather()
	must(t, err)

	ids := map[string]bool{}
	for _, f := range families {
		for _, m := range f.Metric {
			for _, label := range m.Label {
				if label.GetName() == "local" {
					ids[label.GetValue()] = true
				}
			}
		}
	}

	if got := slices.Sorted(maps.Keys(ids)); !slices.Equal(got, want) {
		t.Errorf("the registry has the metrics of the members %v, want %v", got, want)
	}
}
