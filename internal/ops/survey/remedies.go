package survey

import (
	"cmp"

	"github.com/raftdv/dv/raftdv/status"
)

// dataRunbooks holds the runbook's entry for each finding of the data check.
var dataRunbooks = map[status.DataCheckFault]string{
	status.DataDamaged:  status.DamagedData.Runbook(),
	status.DataDiverged: status.RunbookURL + "#raftdvmemberdiverged",
	status.DataDisputed: status.RunbookURL + "#raftdvdatabasesdiffer",
	status.DataUnfit:    status.RunbookURL + "#raftdvmemberunfit",
}

// adviseOnAudit gives the problem for a report of the audit its first step and its entry in the runbook.
func adviseOnAudit(p *Problem, r *status.AuditReport) {
	var advice, anchor string
	switch {
	case p.Past:
		return
	case r.Verdict == status.VerdictExposed:
		advice = "Check the evidence with 'raftdv evidence verify', and remove the member if it is valid."
		anchor = "#raftdvmemberexposed"
	case r.Member == 0:
		advice = "Move leadership to a member that was not the leader at that time, and compare the members' data."
		anchor = "#raftdvmembersconflict"
	case r.Verdict == "mismatch":
		advice = "Compare the members' data, and test the memory of the member's host and of the reporter's."
		anchor = "#raftdvauditmismatch"
	default:
		advice = "This is no proof. Rule out the innocent cause of this verdict before you replace the member."
		anchor = "#raftdvmembermisbehaves"
	}

	p.Advice = cmp.Or(p.Advice, advice)
	p.Runbook = status.RunbookURL + anchor
}
