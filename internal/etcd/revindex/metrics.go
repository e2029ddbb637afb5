package revindex

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// count increments a field of r.failures.
func (r *recorder) count(failures *int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	*failures++
}

// Describe implements prometheus.Collector.
func (r *recorder) Describe(ch chan<- *prometheus.Desc) { prometheus.DescribeByCollect(r, ch) }

// Collect implements prometheus.Collector.
func (r *recorder) Collect(ch chan<- prometheus.Metric) {
	var oldest, newest time.Duration
	r.mu.Lock()
	n := len(r.index.entries)
	failures := r.failures
	if n > 0 {
		oldest = time.Duration(r.index.entries[0].From)
		newest = time.Duration(r.index.entries[n-1].Until)
	}
	r.mu.Unlock()

	local := prometheus.Labels{"local": strconv.FormatUint(r.Member, 16)}
	describe := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("raftdv_revision_index_"+name, help, labels, local)
	}
	gauge := func(name, help string, value float64) {
		ch <- prometheus.MustNewConstMetric(describe(name, help), prometheus.GaugeValue, value)
	}

	gauge("entries", "Number of entries in the index from time to revision.", float64(n))
	gauge("oldest_timestamp_seconds",
		"Unix time at which the revision index begins, or 0 if it is empty.", oldest.Seconds())
	gauge("newest_timestamp_seconds",
		"Unix time at which the revision index ends, or 0 if it is empty.", newest.Seconds())

	failed := describe("failures_total",
		"Number of failures to load the revision index, to read the cluster's revision, or to save the index.",
		"operation")
	for operation, count := range map[string]int{"load": failures.load, "read": failures.read, "save": failures.save} {
		ch <- prometheus.MustNewConstMetric(failed, prometheus.CounterValue, float64(count), operation)
	}
}
