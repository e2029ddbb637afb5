package sidecar

import "github.com/prometheus/client_golang/prometheus"

// What became of a post.
const (
	resultSent        = "sent"
	resultDryRun      = "dry-run"
	resultUnnecessary = "unnecessary"
	resultFailed      = "failed"
)

func metric(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("raftdv_sidecar_"+name, help, labels, nil)
}

var (
	metricReady     = metric("ready", "1 if the observer would take part in replacing a lost leader now.")
	metricStandby   = metric("standby", "1 if the observer is not needed, because the member has fast elections of its own.")
	metricReachable = metric("peers_reachable", "Observers of other members whose reports arrive.")
	metricDisk      = metric("disk_monitoring", "1 if a disk that hangs can be seen, which needs eBPF.")
	metricLost      = metric("leaders_lost_total", "Times that the observer found its member's leader lost.")
	metricRequests  = metric("campaign_requests_total", "Times that a majority wanted this member to campaign, by what came of it.", "result")
)

func (r *runner) collect(c chan<- prometheus.Metric) {
	s, one := r.state(), map[bool]float64{true: 1}
	c <- prometheus.MustNewConstMetric(metricReady, prometheus.GaugeValue, one[s.Ready])
	c <- prometheus.MustNewConstMetric(metricStandby, prometheus.GaugeValue, one[s.Standby])
	c <- prometheus.MustNewConstMetric(metricReachable, prometheus.GaugeValue, float64(len(s.Reachable)))
	c <- prometheus.MustNewConstMetric(metricDisk, prometheus.GaugeValue, one[s.DiskMonitoring])
	c <- prometheus.MustNewConstMetric(metricLost, prometheus.CounterValue, float64(s.LeadersLost))
	for result, n := range map[string]uint64{resultSent: s.CampaignRequests.Sent, resultDryRun: s.CampaignRequests.DryRun, resultUnnecessary: s.CampaignRequests.Unnecessary, resultFailed: s.CampaignRequests.Failed} {
		c <- prometheus.MustNewConstMetric(metricRequests, prometheus.CounterValue, float64(n), result)
	}
}
