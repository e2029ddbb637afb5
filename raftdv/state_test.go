package raftdv

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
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
