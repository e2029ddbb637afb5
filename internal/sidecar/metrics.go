package sidecar

import "github.com/prometheus/client_golang/prometheus"

// What became of a post.
const (
	postSent     = "sent"
	postDry      = "dry-run"
	postNeedless = "needless"
	postFailed   = "failed"
)

func metric(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("raftdv_sidecar_"+name, help, labels, nil)
}

var (
	metricReady   = metric("ready", "1 if the observer would take part in replacing a lost leader now.")
	metricStandby = metric("standby", "1 if the observer is not needed, because the member has fast elections of its own.")
	metricHeard   = metric("observers_heard", "Observers of other members whose reports arrive.")
	metricDisk    = metric("sees_disk", "1 if a disk that hangs can be seen, which needs eBPF.")
	metricLost    = metric("leaders_lost_total", "Times that the observer found its member's leader lost.")
	metricPosts   = metric("posts_total", "Times that a majority wanted this member to campaign, by what came of it.", "result")
)

func (r *runner) collect(c chan<- prometheus.Metric) {
	s, one := r.state(), map[bool]float64{true: 1}
	c <- prometheus.MustNewConstMetric(metricReady, prometheus.GaugeValue, one[s.Ready])
	c <- prometheus.MustNewConstMetric(metricStandby, prometheus.GaugeValue, one[s.Standby])
	c <- prometheus.MustNewConstMetric(metricHeard, prometheus.GaugeValue, float64(len(s.Heard)))
	c <- prometheus.MustNewConstMetric(metricDisk, prometheus.GaugeValue, one[s.SeesDisk])
	c <- prometheus.MustNewConstMetric(metricLost, prometheus.CounterValue, float64(s.LeadersLost))
	for result, n := range map[string]uint64{postSent: s.Posts.Sent, postDry: s.Posts.DryRun, postNeedless: s.Posts.Needless, postFailed: s.Posts.Failed} {
		c <- prometheus.MustNewConstMetric(metricPosts, prometheus.CounterValue, float64(n), result)
	}
}
