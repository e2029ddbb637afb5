package audit

import "time"

// Status is the externally visible state of a member's auditor.
type Status struct {
	// Certified is true if the member's key is signed by its peer certificate. Otherwise evidence
	// against the member cannot be verified offline.
	Certified bool `json:"certified"`
	// Quarantine is true if the member is configured to exclude members that are proven to have
	// signed contradictory statements.
	Quarantine bool `json:"quarantine"`
	// Reports has at most one report per current member and verdict, oldest first. A Quarantined
	// report is removed when the quarantine ends.
	Reports []Report `json:"reports,omitempty"`
}

// A Report is the latest Finding for one member and verdict.
type Report struct {
	Member  string    `json:"member"`
	Verdict Verdict   `json:"verdict"`
	Text    string    `json:"text"`
	Time    time.Time `json:"time"`
	// Count is the number of such findings since the process started.
	Count uint64 `json:"count"`
	// File is the path of the evidence file on the host of the reporting member.
	File string `json:"file,omitempty"`
}

// String describes the finding and the recommended action.
func (r *Report) String() string {
	switch r.Verdict {
	case Exposed:
		return "EXPOSED: " + r.Text + ". Stop it, save its data, then run: etcdctl member remove " + r.Member
	case Quarantined:
		return r.Text + ". To end the quarantine, stop it, save its data, then run: etcdctl member remove " + r.Member
	case Released:
		return r.Text
	}
	return "suspicion (" + string(r.Verdict) + "), no evidence: " + r.Text
}
