package raftdv

import (
	"time"

	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/internal/transport"
)

// A healthProgram is the view of a Node whose health the transport judges. The Node only reports the result.
type healthProgram Node

// Measure implements transport.HealthProgram. Unless the storage is an ApplyReporter, an entry counts as applied
// once its Ready is advanced. The commit index is the same, so that a slow program does not make a new leader hand
// over. The peers' indexes still show a member that is behind.
func (p *healthProgram) Measure(local *health.Local) {
	local.Applied = p.cluster.members().Applied
	if p.reporter != nil {
		local.Applied, _ = p.reporter.ApplyProgress()
	}
	local.Committed = local.Applied

	// A member whose program holds a Ready replicates nothing, just as if its disk hung. The time is not that of a
	// sync, because the program may also apply entries.
	if offered, ok := p.offered.Get(); ok {
		local.Disk.Blocked = max(local.Disk.Blocked, time.Since(offered))
	}
}

func (*healthProgram) Judged(transport.Judgment) {}

func (*healthProgram) Alarms() []string { return nil }
