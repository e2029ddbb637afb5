package metrics

import "github.com/prometheus/client_golang/prometheus"

func describeDisk(name, help string) *prometheus.Desc {
	return prometheus.NewDesc(prometheus.BuildFQName(metricsNamespace, "disk", name), help, []string{"local", "member"}, nil)
}

var (
	descDiskRollbacks   = describeDisk("rollbacks_total", "Number of times that the member restarted with less state on disk than it had acknowledged.")
	descDiskLost        = describeDisk("lost_entries", "Number of log entries that the member lost in its last disk rollback.")
	descDiskUnrecovered = describeDisk("unrecovered", "1 until the member has caught up after a disk rollback. With --dv-rollback=recover it does not vote or count toward commits in the meantime.")

	descDatabaseDiffers = prometheus.NewDesc(prometheus.BuildFQName(metricsNamespace, "database", "differs"),
		"1 while this member's database is known to differ from a peer's.", []string{"local"}, nil)

	diskDescs = []*prometheus.Desc{descDiskRollbacks, descDiskLost, descDiskUnrecovered, descDatabaseDiffers}
)

// Disk holds the disk rollback metrics of one member, which may be the local member.
type Disk struct {
	Member          string
	Rollbacks, Lost uint64
	Unrecovered     bool
	// DatabaseDiffers is known only for the local member.
	DatabaseDiffers bool
}

func (m *Transport) collectDisks(ch chan<- prometheus.Metric) {
	if m.disks == nil {
		return
	}
	for _, d := range m.disks() {
		ch <- prometheus.MustNewConstMetric(descDiskRollbacks, prometheus.CounterValue, float64(d.Rollbacks), m.local, d.Member)
		ch <- prometheus.MustNewConstMetric(descDiskLost, prometheus.GaugeValue, float64(d.Lost), m.local, d.Member)
		ch <- prometheus.MustNewConstMetric(descDiskUnrecovered, prometheus.GaugeValue, bit(d.Unrecovered), m.local, d.Member)
		if d.Member == m.local {
			ch <- prometheus.MustNewConstMetric(descDatabaseDiffers, prometheus.GaugeValue, bit(d.DatabaseDiffers), m.local)
		}
	}
}
