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
	descSuspicions = auditFamilies.counter("audit_suspicions_total",
		"Number of times that the member was suspected of misbehavior, counted at most once a minute. "+
			"A suspicion is not evidence.",
		"member", "verdict")
	descConflicts = auditFamilies.counter("audit_conflicts_total",
		"Number of times that this member noticed a fork, two leaders of one term, an altered proposal "+
			"or evidence that names certificates, counted at most once a minute. "+
			"A conflict does not show which member is at fault.",
		"verdict")
)

func (m *Transport) collectAudit(e emitter) {
	state, members := m.cfg.Audit()
	if state == nil {
		return // The audit is disabled.
	}

	for _, v := range audit.Conflicts {
		var count uint64
		for _, r := range state.Reports {
			if r.Verdict == status.Verdict(v) {
				count += r.Count
			}
		}
		e.count(descConflicts, count, string(v))
	}

	for _, id := range members {
		counts := map[status.Verdict]uint64{}
		for _, r := range state.Reports {
			if r.Member == id {
				counts[r.Verdict] = r.Count
			}
		}

		label := id.String()
		e.flag(descExposed, counts[status.VerdictExposed] > 0, label)
		for _, v := range audit.Suspicions {
			e.count(descSuspicions, counts[status.Verdict(v)], label, string(v))
		}
	}
}
