package metrics

import (
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

var (
	dataCheckFamilies catalog

	descDataCheckWrong = dataCheckFamilies.gauge("data_check_wrong",
		"1 while a record of the member fails its check (damaged), or a majority of the voters agrees on other "+
			"keys (diverged).",
		"member", "fault")
	descDataCheckUnfit = dataCheckFamilies.gauge("data_check_unfit",
		"1 while the member serves no data, because a majority of the voters has contradicted it.", "member")
	descDataCheckWithheldSnapshots = dataCheckFamilies.counter("data_check_withheld_snapshots_total",
		"Number of times that this member has refused a peer a snapshot, because it is damaged or unfit.")
	descDataCheckDisputed = dataCheckFamilies.gauge("data_check_disputed",
		"1 while this member's database differs from a peer's, and no majority decides between the two.")
	descDataCheckComparedIndex = dataCheckFamilies.gauge("data_check_compared_index",
		"Highest log index at which this member had the same keys as a peer.")
	descDataCheckScrubPasses = dataCheckFamilies.counter("data_check_scrub_passes_total",
		"Number of times that this member has reread and checked all its live keys.")
)

func (m *Transport) collectDataCheck(e emitter) {
	d, members := m.cfg.DataCheck()
	if d == nil {
		return
	}

	found := func(id fabric.MemberID, fault status.DataCheckFault) bool {
		return slices.ContainsFunc(d.Findings, func(f status.DataCheckFinding) bool {
			return f.Member == id && f.Fault == fault
		})
	}

	disputed := false
	for _, id := range members {
		for _, fault := range []status.DataCheckFault{status.DataDamaged, status.DataDiverged} {
			e.flag(descDataCheckWrong, found(id, fault), id.String(), string(fault))
		}
		e.flag(descDataCheckUnfit, found(id, status.DataUnfit), id.String())
		disputed = disputed || found(id, status.DataDisputed)
	}

	e.flag(descDataCheckDisputed, disputed)
	e.count(descDataCheckComparedIndex, d.ComparedIndex)
	e.count(descDataCheckWithheldSnapshots, d.WithheldSnapshots)
	e.count(descDataCheckScrubPasses, d.ScrubPasses)
}
