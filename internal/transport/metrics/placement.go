package metrics

import "github.com/raftdv/dv/raftdv/status"

var (
	placementFamilies catalog

	descPriority = placementFamilies.gauge("leader_priority",
		"This voter's preference as the leader. Absent if it takes no part in placing the leader.")
	descDistance = placementFamilies.gauge("leader_distance_seconds",
		"Round-trip time from this voter to the nearest majority, without load. Absent while it is unknown.")
	descChosen = placementFamilies.gauge("leader_chosen",
		"1 while the operator's choice of the leader overrides priorities and distances.")
	descMoves = placementFamilies.counter("leader_placement_transfers_total",
		"Number of transfers of leadership that this member has begun because another voter was better placed.")
)

func (m *Transport) collectPlacement(e emitter) {
	p := m.cfg.Placement()
	if p == nil {
		return
	}

	e.flag(descChosen, p.Reason == status.LeaderWasChosen)
	e.count(descMoves, p.Transfers)
	for _, f := range p.Voters {
		if f.Member != m.cfg.Local {
			continue
		}

		e.value(descPriority, float64(f.Priority))
		if f.Distance != nil {
			e.value(descDistance, *f.Distance/millisPerSecond)
		}
	}
}
