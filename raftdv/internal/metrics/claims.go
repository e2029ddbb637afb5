package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftdv/dv/internal/audit"
)

func describeClaims(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(prometheus.BuildFQName(metricsNamespace, "claims", name), help, append([]string{"local", "member"}, labels...), nil)
}

var (
	descExposed    = describeClaims("exposed", "1 if there is evidence that the member has lied.")
	descHeld       = describeClaims("held", "1 while the member is kept out of elections and order for that.")
	descSuspicions = describeClaims("suspicions_total", "Times that the member's claims were missing or did not fit, counted once a minute at most. That is no evidence.", "verdict")

	claimsDescs = []*prometheus.Desc{descExposed, descHeld, descSuspicions}
)

func (m *Transport) collectClaims(ch chan<- prometheus.Metric) {
	if m.claims == nil {
		return
	}
	status, members := m.claims()
	for _, id := range members {
		counts := map[audit.Verdict]uint64{}
		for _, r := range status.Reports {
			if r.Member == id {
				counts[r.Verdict] = r.Count
			}
		}
		ch <- prometheus.MustNewConstMetric(descExposed, prometheus.GaugeValue, bit(counts[audit.Exposed] > 0), m.local, id)
		ch <- prometheus.MustNewConstMetric(descHeld, prometheus.GaugeValue, bit(counts[audit.Held] > 0), m.local, id)
		for _, v := range audit.Suspicions {
			ch <- prometheus.MustNewConstMetric(descSuspicions, prometheus.CounterValue, float64(counts[v]), m.local, id, string(v))
		}
	}
}
