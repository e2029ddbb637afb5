package status

import (
	"fmt"
	"strings"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Audit describes what a member's audit has found. See raftdv.Config.Audit.
type Audit struct {
	// Certified reports whether the member's signing key is signed by its peer certificate. If it
	// is not, evidence against the member convinces its peers but no third party.
	Certified bool `json:"certified"`
	// Strict reports whether the member accepts only entries that their leader has signed.
	Strict bool `json:"strict"`
	// Unaudited lists the peers that the member cannot audit completely.
	Unaudited []Unaudited `json:"unaudited,omitempty"`
	// Reports holds the findings about current members, oldest first, with at most one report for
	// each member and verdict.
	Reports []AuditReport `json:"reports,omitempty"`
}

// Unaudited describes what a member's audit cannot vouch for about one peer. It accuses nobody.
type Unaudited struct {
	Member fabric.MemberID `json:"member"`
	// Disabled is true if the peer runs stock etcd, has the audit disabled or has never connected.
	Disabled bool `json:"disabled,omitempty"`
	// Behind is true if the peer has not compared recent entries within two seconds, because it does not
	// answer or lacks them.
	Behind bool `json:"behind,omitempty"`
	// Skipped is the number of entries that were never compared with the peer's, because too many later
	// ones were stored first.
	Skipped uint64 `json:"skipped,omitempty"`
	// Unsigned is the number of entries that the peer sent as leader and did not sign before it restarted,
	// and that it has not confirmed since.
	Unsigned uint64 `json:"unsigned,omitempty"`
}

// String describes what is not audited.
func (u *Unaudited) String() string {
	var reasons []string
	if u.Disabled {
		reasons = append(reasons, "runs stock etcd or another version, has the audit off or has not connected")
	}
	if u.Behind {
		reasons = append(reasons, "has not compared recent entries")
	}
	if u.Skipped > 0 {
		reasons = append(reasons, fmt.Sprintf("has not compared %d earlier entries", u.Skipped))
	}
	if u.Unsigned > 0 {
		reasons = append(reasons, fmt.Sprintf("has restarted with %d entries unsigned and unconfirmed", u.Unsigned))
	}
	return fmt.Sprintf("not audited: %s %s", u.Member, strings.Join(reasons, ", and "))
}

// An AuditReport is the most recent finding with a given verdict about a member.
type AuditReport struct {
	// Member is the ID of the accused member. It is 0 for a conflict and for a verdict on certificates.
	Member fabric.MemberID `json:"member"`
	// Involved is set for a conflict. It lists the members between which the conflict has arisen.
	Involved []fabric.MemberID `json:"involved,omitempty"`
	Verdict  Verdict           `json:"verdict"`
	// Text describes the finding.
	Text string    `json:"text"`
	Time time.Time `json:"time"`
	// Count is the number of such findings since the reporting process started.
	Count uint64 `json:"count"`
	// File is the path of the evidence on the reporting member's host, or empty if there is none.
	File string `json:"file,omitempty"`
}

// String describes the finding and what an operator should do about it.
func (r *AuditReport) String() string {
	switch r.Verdict {
	case VerdictExposed:
		return "EXPOSED: " + r.Text + ". Stop it, save its data, then run: etcdctl member remove " + r.Member.String()
	case VerdictExposedCertificate:
		return "EXPOSED: " + r.Text + ". Find out which host holds the private key, and save the data of all members"
	case VerdictTwoCertificates:
		return "undecided: " + r.Text + ". Save the data of all members, and revoke nothing yet"
	}
	return "suspicion (" + string(r.Verdict) + "), no evidence: " + r.Text
}

// A Verdict classifies a finding of the audit. It is one of the constants below, or
// the name of a suspicion or a conflict.
//
// A suspicion is a finding without evidence. A correct member can be suspected, so the transport
// reports suspicions but does not act on them. The suspicions are:
//
//   - "missing": the member has not signed a statement for something that it did.
//   - "mismatch": the member signed something other than what the reporting member received.
//   - "unelected": the member acts as leader, but no majority has signed a vote for it.
//   - "two-processes": statements under two of the member's keys contradict each other, as happens
//     when its disk was rolled back or copied.
//   - "unproven": the member sent a malformed or badly signed statement, or an accusation based on
//     a key that anybody could have created.
//   - "impostor": the member acted as the leader of a term in which a majority follows another one.
//   - "unsigned": the reporting member is in strict mode, and does not follow the member because it
//     does not sign its entries.
//   - "false-commit": the member announced a commit index that cannot be true.
//   - "bad-proposal": the member forwarded a proposal that no member could have applied.
//
// A conflict is a finding that does not show which of several members is at fault:
//
//   - "fork": two members store different entries where their logs must be equal.
//   - "two-leaders": two members claim to lead the same term.
//   - "altered": a proposal was committed with other content than its proposer gave it.
type Verdict string

// VerdictExposed means that the member is provably faulty, because it has signed statements that
// contradict each other.
const VerdictExposed Verdict = "exposed"

// VerdictExposedCertificate means that there is such proof, but that it cannot be attributed to a member.
// The report's text names the peer certificate that was used.
const VerdictExposedCertificate Verdict = "exposed-certificate"

// VerdictTwoCertificates means that contradictory entries were signed in one leader's name under two
// certificates, one of which may be an honest member's. Only these three verdicts come with an evidence file.
const VerdictTwoCertificates Verdict = "two-certificates"
