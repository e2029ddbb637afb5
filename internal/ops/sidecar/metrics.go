package sidecar

import "github.com/prometheus/client_golang/prometheus"

// These are the values of the result label of a campaign request.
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
	metricReady     = metric("ready", "1 if the sidecar is ready to take part in replacing a failed leader.")
	metricStandby   = metric("standby", "1 if the sidecar is on standby because the member runs fast elections itself.")
	metricReachable = metric("peers_reachable", "Number of other sidecars whose reports are being received.")
	metricDisk      = metric("disk_monitoring", "1 if disk stalls can be detected, which requires eBPF.")
	metricLost      = metric("leaders_lost_total", "Number of leader failures that the sidecar detected.")
	metricRequests  = metric("campaign_requests_total", "Number of times that a majority selected this member to campaign, by result.", "result")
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
