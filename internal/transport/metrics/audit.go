package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftdv/dv/internal/core/audit"
)

func describeAudit(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(prometheus.BuildFQName(metricsNamespace, "audit", name), help, append([]string{"local", "member"}, labels...), nil)
}

var (
	descExposed     = describeAudit("exposed", "1 if there is signed evidence that the member equivocated.")
	descQuarantined = describeAudit("quarantined", "1 while the exposed member is quarantined, that is, excluded from elections and ordered delivery.")
	descSuspicions  = describeAudit("suspicions_total", "Number of times that the member's signed statements were missing or inconsistent, counted at most once a minute. A suspicion is not evidence.", "verdict")

	auditDescs = []*prometheus.Desc{descExposed, descQuarantined, descSuspicions}
)

func (m *Transport) collectAudit(ch chan<- prometheus.Metric) {
	if m.audit == nil {
		return
	}
	status, members := m.audit()
	for _, id := range members {
		counts := map[audit.Verdict]uint64{}
		for _, r := range status.Reports {
			if r.Member == id {
				counts[audit.Verdict(r.Verdict)] = r.Count
			}
		}
		ch <- prometheus.MustNewConstMetric(descExposed, prometheus.GaugeValue, bit(counts[audit.Exposed] > 0), m.local, id)
		ch <- prometheus.MustNewConstMetric(descQuarantined, prometheus.GaugeValue, bit(counts[audit.Quarantined] > 0), m.local, id)
		for _, v := range audit.Suspicions {
			ch <- prometheus.MustNewConstMetric(descSuspicions, prometheus.CounterValue, float64(counts[v]), m.local, id, string(v))
		}
	}
}
