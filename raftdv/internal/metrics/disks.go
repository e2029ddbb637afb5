package metrics

import "github.com/prometheus/client_golang/prometheus"

func describeDisk(name, help string) *prometheus.Desc {
	return prometheus.NewDesc(prometheus.BuildFQName(metricsNamespace, "disk", name), help, []string{"local", "member"}, nil)
}

var (
	descDiskReturns  = describeDisk("returns_total", "Times that the member came back with less on its disk than it had.")
	descDiskLost     = describeDisk("lost_entries", "How many entries its log was shorter then, the last time.")
	descDiskUnmended = describeDisk("unmended", "1 while it has not caught up since. With --dv-rollback=recover it neither votes nor helps to commit meanwhile.")

	diskDescs = []*prometheus.Desc{descDiskReturns, descDiskLost, descDiskUnmended}
)

// Disk is what is shown of a member's disk, this one's or a peer's.
type Disk struct {
	Member        string
	Returns, Lost uint64
	Unmended      bool
}

func (m *Transport) collectDisks(ch chan<- prometheus.Metric) {
	if m.disks == nil {
		return
	}
	for _, d := range m.disks() {
		ch <- prometheus.MustNewConstMetric(descDiskReturns, prometheus.CounterValue, float64(d.Returns), m.local, d.Member)
		ch <- prometheus.MustNewConstMetric(descDiskLost, prometheus.GaugeValue, float64(d.Lost), m.local, d.Member)
		ch <- prometheus.MustNewConstMetric(descDiskUnmended, prometheus.GaugeValue, bit(d.Unmended), m.local, d.Member)
	}
}
