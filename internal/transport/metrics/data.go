package metrics

import (
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

var (
	dataFamilies catalog

	descDataWrong = dataFamilies.gauge("data_wrong",
		"1 while a record of the member fails its check (damaged), or a majority of the voters agrees on other "+
			"keys (diverged).",
		"member", "fault")
	descDatabaseDiffers = dataFamilies.gauge("database_differs",
		"1 while this member's database differs from a peer's, and no majority decides between the two.")
	descDataComparedIndex = dataFamilies.gauge("data_compared_index",
		"Highest log index at which this member had the same keys as a peer.")
	descDataScrubPasses = dataFamilies.counter("data_scrub_passes_total",
		"Number of times that this member has reread and checked all its live keys.")
)

func (m *Transport) collectData(e emitter) {
	if m.cfg.Data == nil {
		return
	}
	d, members := m.cfg.Data()
	if d == nil {
		return
	}

	found := func(id fabric.MemberID, fault status.DataFault) bool {
		return slices.ContainsFunc(d.Findings, func(f status.DataFinding) bool {
			return f.Member == id && f.Fault == fault
		})
	}

	disputed := false
	for _, id := range members {
		for _, fault := range []status.DataFault{status.DataDamaged, status.DataDiverged} {
			e.flag(descDataWrong, found(id, fault), id.String(), string(fault))
		}
		disputed = disputed || found(id, status.DataDisputed)
	}

	e.flag(descDatabaseDiffers, disputed)
	e.count(descDataComparedIndex, d.ComparedIndex)
	e.count(descDataScrubPasses, d.ScrubPasses)
}
