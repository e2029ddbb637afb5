package replica

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftdv/dv/internal/dev/metricdoc"
)

func TestMetricsReferenceIsUpToDate(t *testing.T) {
	m := newMetrics(&Config{ID: 1}, new(backlog), new(saver))
	metricdoc.Compare(t, "../../docs/operators/metrics.md", metricdoc.Section{
		Title:      "Package replica",
		Collector:  m,
		Histograms: []prometheus.Collector{m.proposals, m.saves},
	})
}

func TestMetricsFollowLogSnapshotsAndProposalsUntilClose(t *testing.T) {
	inCluster(t, 3, func(c *cluster) {
		registry := prometheus.NewRegistry()
		c.template.Registerer = registry
		leader, follower := c.leaveBehind()
		c.start(follower)
		c.check(follower)
		c.files(leader, "") // This waits for the snapshots.

		values := map[string]float64{}
		families, err := registry.Gather()
		must(c, err)
		for _, family := range families {
			for _, m := range family.Metric {
				if len(m.Label) == 1 {
					count := float64(m.GetHistogram().GetSampleCount())
					values[family.GetName()+" "+m.Label[0].GetValue()] = m.GetGauge().GetValue() + m.GetCounter().GetValue() + count
				}
			}
		}

		for name, want := range map[string][2]float64{
			"proposal_duration_seconds " + leader.String():    {30, 30},
			"applied_index " + leader.String():                {34, 36},
			"log_bytes " + leader.String():                    {100, 3 * testSnapshotAfter},
			"backlog_bytes " + leader.String():                {0, 0},
			"snapshot_duration_seconds " + leader.String():    {1, 4},
			"snapshot_written_bytes_total " + leader.String(): {100, 1000},
			"snapshots_received_total " + follower.String():   {1, 1},
		} {
			if got, ok := values["raftdv_replica_"+name]; !ok || got < want[0] || got > want[1] {
				c.Errorf("%s is %v, want a value in %v", name, got, want)
			}
		}
	})
}
