package metrics

import "github.com/raftdv/dv/fabric"

var (
	diskFamilies catalog

	descDiskRollbacks = diskFamilies.counter("disk_rollbacks_total",
		"Number of times that the member restarted with less state on disk than it had acknowledged.",
		"member")
	descDiskLost = diskFamilies.gauge("disk_lost_entries",
		"Number of log entries that the member lost in its last disk rollback.",
		"member")
	descDiskUnrecovered = diskFamilies.gauge("disk_unrecovered",
		"1 until the member has caught up after a disk rollback.",
		"member")
)

// Disk holds the disk rollback metrics of one member, which may be the local member.
type Disk struct {
	Member      fabric.MemberID
	Rollbacks   uint64
	Lost        uint64 // entries lost in the last rollback
	Unrecovered bool
}

func (m *Transport) collectDisks(e emitter) {
	for _, d := range m.cfg.Disks() {
		label := d.Member.String()
		e.count(descDiskRollbacks, d.Rollbacks, label)
		e.count(descDiskLost, d.Lost, label)
		e.flag(descDiskUnrecovered, d.Unrecovered, label)
	}
}
