package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftdv/dv/internal/etcd/pipeline"
)

// A pipelineCollector exports the statistics of one member's write pipeline.
type pipelineCollector struct {
	stats                                func() pipeline.Stats
	batches, stalls, readRounds, entries *prometheus.Desc
}

// RegisterPipeline exports the statistics of the write pipeline of the member local, until
// unregister is called. unregister is valid even if there is an error.
func RegisterPipeline(r prometheus.Registerer, local string, stats func() pipeline.Stats) (unregister func(), err error) {
	describe := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(prometheus.BuildFQName(metricsNamespace, "pipeline", name), help, labels, prometheus.Labels{"local": local})
	}
	c := &pipelineCollector{
		stats:      stats,
		batches:    describe("batches_total", "Number of batches of Raft work (Readys), by whether the Raft loop continued during their write (pipelined) or waited for it (synchronous).", "path"),
		stalls:     describe("stalls_total", "Number of times that the Raft loop had to wait because the WAL was too far behind."),
		readRounds: describe("read_index_requests_total", "Number of read index requests that the leader made without waiting for earlier ones."),
		entries:    describe("unsynced_entries", "Number of log entries that are waiting for a WAL sync."),
	}
	if err := r.Register(c); err != nil {
		return func() {}, err
	}
	return func() { r.Unregister(c) }, nil
}

// Describe implements prometheus.Collector.
func (c *pipelineCollector) Describe(ch chan<- *prometheus.Desc) { prometheus.DescribeByCollect(c, ch) }

// Collect implements prometheus.Collector.
func (c *pipelineCollector) Collect(ch chan<- prometheus.Metric) {
	s := c.stats()
	ch <- prometheus.MustNewConstMetric(c.batches, prometheus.CounterValue, float64(s.Pipelined), "pipelined")
	ch <- prometheus.MustNewConstMetric(c.batches, prometheus.CounterValue, float64(s.Synchronous), "synchronous")
	ch <- prometheus.MustNewConstMetric(c.stalls, prometheus.CounterValue, float64(s.Stalls))
	ch <- prometheus.MustNewConstMetric(c.readRounds, prometheus.CounterValue, float64(s.ReadRounds))
	ch <- prometheus.MustNewConstMetric(c.entries, prometheus.GaugeValue, float64(s.Unsynced))
}
