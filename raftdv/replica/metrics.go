package replica

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// metrics are a replica's own metrics. It is a prometheus.Collector.
type metrics struct {
	logBytes  prometheus.Gauge
	proposals prometheus.Histogram
	refused   prometheus.Counter
	saves     prometheus.Histogram
	failures  prometheus.Counter
	received  prometheus.Counter

	all []prometheus.Collector
}

func newMetrics(cfg *Config, b *backlog, s *saver) *metrics {
	labels := prometheus.Labels{"local": cfg.ID.String()}
	opts := func(name, help string) prometheus.Opts {
		return prometheus.Opts{Namespace: "raftdv", Subsystem: "replica", Name: name, Help: help, ConstLabels: labels}
	}
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts(opts(name, help)))
	}
	histogram := func(name, help string, least time.Duration) prometheus.Histogram {
		return prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:        "raftdv_replica_" + name,
			Help:        help,
			ConstLabels: labels,
			Buckets:     prometheus.ExponentialBuckets(least.Seconds(), 2, 17),
		})
	}

	m := &metrics{
		logBytes:  prometheus.NewGauge(prometheus.GaugeOpts(opts("log_bytes", "Size of the log on disk."))),
		proposals: histogram("proposal_duration_seconds", "Time from proposing a command here to its result.", 125*time.Microsecond),
		refused:   counter("proposals_refused_total", "Commands that were refused because state machines are behind."),
		saves:     histogram("snapshot_duration_seconds", "Time to write a snapshot of the state machine.", 10*time.Millisecond),
		failures:  counter("snapshot_failures_total", "Snapshots of the state machine that have failed."),
		received:  counter("snapshots_received_total", "Snapshots from the leader that have replaced the log."),
	}
	m.all = []prometheus.Collector{
		m.logBytes, m.proposals, m.refused, m.saves, m.failures, m.received,
		prometheus.NewGaugeFunc(
			prometheus.GaugeOpts(opts("backlog_bytes", "Size of the committed entries that wait for the state machine.")),
			func() float64 { return float64(b.bytes.Load()) }),
		prometheus.NewGaugeFunc(
			prometheus.GaugeOpts(opts("applied_index", "Index of the last entry that the state machine has applied.")),
			func() float64 { return float64(b.applied.Load()) }),
		prometheus.NewCounterFunc(
			prometheus.CounterOpts(opts("snapshot_written_bytes_total", "Bytes that the state machine has written to snapshots.")),
			func() float64 { return float64(s.written.Load()) }),
	}
	return m
}

func (m *metrics) observeSave(took time.Duration, err error) {
	if err != nil {
		m.failures.Inc()
		return
	}
	m.saves.Observe(took.Seconds())
}

// Describe implements prometheus.Collector.
func (m *metrics) Describe(descs chan<- *prometheus.Desc) {
	for _, c := range m.all {
		c.Describe(descs)
	}
}

// Collect implements prometheus.Collector.
func (m *metrics) Collect(values chan<- prometheus.Metric) {
	for _, c := range m.all {
		c.Collect(values)
	}
}
