package metrics

import (
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/raftdv/status"
)

var (
	auditFamilies catalog

	descExposed = auditFamilies.gauge("audit_exposed",
		"1 if there is signed evidence that the member equivocated.",
		"member")
	descQuarantined = auditFamilies.gauge("audit_quarantined",
		"1 while the exposed member is quarantined, that is, excluded from elections and ordered delivery.",
		"member")
	descSuspicions = auditFamilies.counter("audit_suspicions_total",
		"Number of times that the member's signed statements were missing or inconsistent, counted at most "+
			"once a minute. A suspicion is not evidence.",
		"member", "verdict")
)

func (m *Transport) collectAudit(e emitter) {
	if m.cfg.Audit == nil {
		return
	}

	// If the audit is disabled, state is nil and there are no members.
	state, members := m.cfg.Audit()
	for _, id := range members {
		counts := map[status.Verdict]uint64{}
		for _, r := range state.Reports {
			if r.Member == id {
				counts[r.Verdict] = r.Count
			}
		}

		label := id.String()
		e.flag(descExposed, counts[status.VerdictExposed] > 0, label)
		e.flag(descQuarantined, counts[status.VerdictQuarantined] > 0, label)
		for _, v := range audit.Suspicions {
			e.count(descSuspicions, counts[status.Verdict(v)], label, string(v))
		}
	}
}
