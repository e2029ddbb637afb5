package audit

import "time"

// Status is what a member shows of its auditor.
type Status struct {
	// Certified: its key is signed by its peer certificate. Without that evidence against it convinces only its peers.
	Certified bool `json:"certified"`
	// Quarantine: it would hold members that are exposed.
	Quarantine bool `json:"quarantine"`
	// Reports are about present members: at most one for each member and verdict, the oldest first. Held is there while it lasts.
	Reports []Report `json:"reports,omitempty"`
}

// A Report is the last Finding of its kind.
type Report struct {
	Member  string    `json:"member"`
	Verdict Verdict   `json:"verdict"`
	Text    string    `json:"text"`
	Time    time.Time `json:"time"`
	// Count is how many there were while the process ran.
	Count uint64 `json:"count"`
	// File has the evidence, on the host of the member that reports.
	File string `json:"file,omitempty"`
}

// String says what was found, and what to do about it.
func (r *Report) String() string {
	switch r.Verdict {
	case Exposed:
		return "EXPOSED: " + r.Text + ". Stop it, then run: etcdctl member remove " + r.Member
	case Quarantined:
		return r.Text + ". To end that stop it, then run: etcdctl member remove " + r.Member
	case Released:
		return r.Text
	}
	return "suspicion (" + string(r.Verdict) + "), no evidence: " + r.Text
}
