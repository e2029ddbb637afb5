package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftdv/dv/internal/core/pipeline"
)

var (
	pipelineFamilies catalog

	descPipelineBatches = pipelineFamilies.counter("pipeline_batches_total",
		"Number of batches of Raft work (Readys), by whether the Raft loop continued during their write "+
			"(pipelined) or waited for it (synchronous).",
		"path")
	descPipelineStalls = pipelineFamilies.counter("pipeline_stalls_total",
		"Number of times that the Raft loop had to wait because the WAL was too far behind.")
	descPipelineReadRounds = pipelineFamilies.counter("pipeline_read_index_requests_total",
		"Number of read index requests that the leader made without waiting for earlier ones.")
	descPipelineEntries = pipelineFamilies.gauge("pipeline_unsynced_entries",
		"Number of log entries that are waiting for a WAL sync.")
)

// A pipelineCollector exports the statistics of one member's write pipeline.
type pipelineCollector struct {
	descs descriptors
	stats func() pipeline.Stats
}

// RegisterPipeline exports the statistics of the write pipeline of the member local, until
// unregister is called. unregister is valid even if there is an error.
func RegisterPipeline(r prometheus.Registerer, local string, stats func() pipeline.Stats) (unregister func(), _ error) {
	c := &pipelineCollector{descs: newDescriptors(local, pipelineFamilies), stats: stats}
	if err := r.Register(c); err != nil {
		return func() {}, err
	}
	return func() { r.Unregister(c) }, nil
}

// Describe implements prometheus.Collector.
func (c *pipelineCollector) Describe(ch chan<- *prometheus.Desc) { c.descs.describe(ch) }

// Collect implements prometheus.Collector.
func (c *pipelineCollector) Collect(ch chan<- prometheus.Metric) {
	s := c.stats()

	e := emitter{ch: ch, descs: c.descs}
	e.value(descPipelineBatches, float64(s.Pipelined), "pipelined")
	e.value(descPipelineBatches, float64(s.Synchronous), "synchronous")
	e.value(descPipelineStalls, float64(s.Stalls))
	e.value(descPipelineReadRounds, float64(s.ReadRounds))
	e.value(descPipelineEntries, float64(s.Unsynced))
}
