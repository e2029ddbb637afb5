package main

import (
	"fmt"

	"github.com/raftdv/dv/internal/ops/survey"
)

// outOfSpace selects the directories that lack the space for a restart.
var outOfSpace = fmt.Sprintf(`raftdv_disk_free_bytes{directory="wal"}
    < ignoring (directory) group_left () (%d - raftdv_disk_wal_reserved_bytes)
  or raftdv_disk_free_bytes{directory="data"} < %d`, survey.MinWALSpace, survey.MinDataSpace)

// outOfInodes selects the directories in which too few files can be created.
var outOfInodes = fmt.Sprintf("raftdv_disk_free_inodes < %d", survey.MinInodes)

// spaceAlerts has the thresholds of raftdv status. A member that is out of space causes no lesser alert about its disk.
var spaceAlerts = []alert{
	{
		name: "raftdvDiskFull", severity: "critical", lasts: "1m",
		expr:    fmt.Sprintf("min without (directory) (\n  %s\n)", outOfSpace),
		summary: "A member is out of disk space.",
		description: "member {{ $labels.local }} ({{ $labels.instance }}) has {{ $value | humanize }}B of free space. " +
			"It can exit at any write, and may not return after a restart.",
	},
	{
		name: "raftdvDiskOutOfInodes", severity: "critical", lasts: "1m",
		expr:    fmt.Sprintf("min without (directory) (%s)", outOfInodes),
		summary: "A member's disk is out of inodes.",
		description: "member {{ $labels.local }} ({{ $labels.instance }}) has {{ $value }} free inodes. " +
			"It can exit at any write, and may not return after a restart.",
	},
	{
		// A restart helps only once there is space.
		name: "raftdvMemberNeedsRestart", severity: "critical", lasts: "1m",
		expr: fmt.Sprintf("raftdv_disk_wal_segment_failed == 1\nunless ignoring (directory) (\n  %s\n  or %s\n)",
			outOfSpace, outOfInodes),
		summary: "A member will exit unless it is restarted.",
		description: "member {{ $labels.local }} ({{ $labels.instance }}) has failed to allocate its next WAL segment, " +
			"and exits when the present one is full. Restart it as soon as it is ok to stop.",
	},
	{
		name: "raftdvDiskSpaceLow", severity: "warning", lasts: "5m",
		expr: fmt.Sprintf("min without (directory) (raftdv_disk_free_bytes) < %d\nunless ignoring (directory) (\n  %s\n)",
			survey.LowSpace, outOfSpace),
		summary:     "A member is low on disk space.",
		description: "member {{ $labels.local }} ({{ $labels.instance }}) has {{ $value | humanize }}B of free space.",
	},
	{
		// A defragmentation takes up the space itself, for as long as raftdvMemberDefragmenting allows.
		name: "raftdvDefragmentationWouldNotFit", severity: "warning", lasts: "15m",
		expr: fmt.Sprintf(`min without (directory) (raftdv_disk_free_bytes{directory="data"})
  < on (IDENTITY, instance) group_left () etcd_mvcc_db_total_size_in_use_in_bytes
unless ignoring (directory) (
  %s
)`, outOfSpace),
		summary: "A member lacks the space for a defragmentation.",
		description: "member {{ $labels.local }} ({{ $labels.instance }}) has {{ $value | humanize }}B of free space, " +
			"which is less than a copy of its database takes.",
	},
	{
		// The mixin's alert fires at 95 %. A negative quota means that there is none.
		name: "raftdvDatabaseNearQuota", severity: "warning", lasts: "10m",
		expr: fmt.Sprintf("etcd_mvcc_db_total_size_in_bytes / (etcd_server_quota_backend_bytes > 0) >= %v",
			survey.NearQuota),
		summary: "A member's database nears its quota.",
		description: "the database of {{ $labels.instance }} takes {{ $value | humanizePercentage }} of its quota, " +
			"at which writes fail.",
	},
}
