package metrics

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftdv/dv/internal/dev/metricdoc"
)

func TestMetricsReferenceIsUpToDate(t *testing.T) {
	m, err := New(Config{Local: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()

	metricdoc.Compare(t, "../../../docs/operators/metrics.md", metricdoc.Section{
		Title:     "etcd-dv and raftdv.Node",
		Collector: withBuildInfo{m},
		Histograms: []prometheus.Collector{
			m.rtt, m.elections.rounds, m.elections.termRise, m.elections.took, m.elections.detection,
		},
	})
}

// withBuildInfo describes all raftdv metrics that a Transport registers.
type withBuildInfo struct{ *Transport }

func (c withBuildInfo) Describe(ch chan<- *prometheus.Desc) {
	c.Transport.Describe(ch)
	ch <- descBuild
}
