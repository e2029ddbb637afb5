package health

import "time"

// maxProofDelay is the age up to which a peer's row is evidence about its disk. While a disk is in doubt,
// the peers publish their rows every busyInterval.
const maxProofDelay = 200 * time.Millisecond

// impairing returns those of the symptoms for which a majority of the voters is healthier.
func (m *Monitor) impairing(symptoms Symptoms) (impaired Symptoms) {
	for rest := symptoms; rest != 0; rest &^= rest.first() {
		symptom := rest.first()

		continues := m.own.Impaired.Has(symptom)
		if !continues && m.isFading(symptom) {
			continue
		}

		healthier := func(p *peer) bool {
			if continues {
				return m.isHealthier(p, symptom) && !m.isRefuted(p, symptom)
			}
			return m.isHealthier(p, symptom) && m.hasEvidence(p, symptom)
		}

		// A member that is cut off cannot compare itself with anyone.
		impaired.addIf(symptom, symptom == CutOff || m.isMajority(healthier))
	}
	return impaired
}

// isFading reports whether a symptom only outlasts its condition. Peers that had the same symptom may have
// lost it a moment earlier.
func (m *Monitor) isFading(symptom Symptoms) bool {
	switch symptom {
	case DiskHung:
		return m.hung.falling()
	case DiskSlow:
		return m.slow.falling()
	case ApplyStalled:
		return m.stalled.falling()
	}
	return false
}

// isHealthier reports whether p, by its own account, serves better than a member with the given symptom.
func (m *Monitor) isHealthier(p *peer, symptom Symptoms) bool {
	if !m.hears(p) {
		return false
	}
	if !m.isMeasured(p) {
		// These two symptoms need no comparison.
		return symptom.Has(Defragmenting | DamagedData)
	}

	excluding := disabling | symptom
	if symptom == DiskSlow {
		excluding |= StarvedOfCPU // It may hide a slow disk.
	}
	return !p.report.Draining && !p.report.Symptoms.Has(excluding)
}

// hasEvidence reports whether p has done what this member fails to do. The absence of a symptom is not
// enough, because p may be about to develop it.
func (m *Monitor) hasEvidence(p *peer, symptom Symptoms) bool {
	switch symptom {
	case DiskHung:
		return p.report.diskProven && m.clock.now-p.reportedAt < m.scaled(maxProofDelay)
	case DiskSlow:
		// A peer that has just started or defragmented has no median yet.
		settled := p.report.Sync > 0 && !p.report.doubtsDisk
		return settled && SlowFactor*p.report.Sync <= m.disk.median
	case ApplyStalled:
		stuckToo := p.report.cannotApply || p.report.doubtsDisk
		return p.report.Applied >= m.behind.index && !stuckToo
	case StarvedOfCPU:
		return 2*p.report.CPUWait <= m.clock.cpuWait
	}
	return true
}

// isRefuted reports whether p has turned out to be hardly better. An impairment begins only with evidence,
// but does not end merely because the evidence is no longer fresh.
func (m *Monitor) isRefuted(p *peer, symptom Symptoms) bool {
	return symptom == DiskSlow && m.disk.slow() && SlowFactor/2*p.report.Sync > m.disk.median
}
