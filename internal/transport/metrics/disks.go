package metrics

import (
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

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
	descDiskWaitsFor = diskFamilies.gauge("disk_waits_for",
		"1 for each voter on whose log this member's vote depends after a disk rollback. Absent for the others.",
		"name", "peer", "peer_name")
	descDiskFree = diskFamilies.gauge("disk_free_bytes",
		"Free space for an etcd member's database (data) and for its WAL (wal). Absent while it is unknown.",
		"directory")
	descDiskFreeInodes = diskFamilies.gauge("disk_free_inodes",
		"Number of files that can still be created for an etcd member's database (data) and WAL (wal). Absent if unknown.",
		"directory")
	descWALSegmentFailed = diskFamilies.gauge("disk_wal_segment_failed",
		"1 if an etcd member has failed to allocate its next WAL segment, and will exit unless it is restarted.")
	descWALReserved = diskFamilies.gauge("disk_wal_reserved_bytes",
		"Space that an etcd member has allocated for its next WAL segment, and releases when it stops.")
	descEmptyTwin = diskFamilies.gauge("empty_twin",
		"1 while an etcd member that has founded a cluster without data is dialed by its former peers.")
)

// Disk holds the disk rollback metrics of one member, which may be the local member.
type Disk struct {
	Member      fabric.MemberID
	Rollbacks   uint64
	Lost        uint64 // entries lost in the last rollback
	Unrecovered bool
	WaitsFor    []fabric.MemberID // set only for the local member
}

func (m *Transport) collectDisks(e emitter, h *status.Health) {
	for _, d := range m.cfg.Disks() {
		label := d.Member.String()
		e.count(descDiskRollbacks, d.Rollbacks, label)
		e.count(descDiskLost, d.Lost, label)
		e.flag(descDiskUnrecovered, d.Unrecovered, label)

		for _, peer := range d.WaitsFor {
			e.flag(descDiskWaitsFor, true, nameOf(h, d.Member), peer.String(), nameOf(h, peer))
		}
	}
}

func (m *Transport) collectSpace(e emitter) {
	if m.cfg.Space == nil {
		return
	}

	s := m.cfg.Space()
	e.count(descWALReserved, s.WALReserved)
	e.flag(descWALSegmentFailed, s.WALSegmentFailed)

	countKnown := func(f *family, free *uint64, directory string) {
		if free != nil {
			e.count(f, *free, directory)
		}
	}
	countKnown(descDiskFree, s.DataFree, "data")
	countKnown(descDiskFree, s.WALFree, "wal")
	countKnown(descDiskFreeInodes, s.DataFreeInodes, "data")
	countKnown(descDiskFreeInodes, s.WALFreeInodes, "wal")
}

func (m *Transport) collectTwin(e emitter) {
	if m.cfg.Twin != nil {
		e.flag(descEmptyTwin, m.cfg.Twin() != nil)
	}
}
