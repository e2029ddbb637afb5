package audit

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// A Finding reports a verdict on a member, or a fault whose author is not known.
type Finding struct {
	// Member is the accused member. It is 0 if the finding accuses nobody in particular.
	Member fabric.MemberID
	// Involved is set if Member is 0. It is sorted, and lists the members between which the conflict
	// has arisen. One of them is faulty, unless another member has voted for two leaders. It is
	// empty for ExposedCertificate and TwoCertificates.
	Involved []fabric.MemberID
	Verdict  Verdict
	Text     string
	// Evidence is set if the verdict is Exposed, ExposedCertificate or TwoCertificates.
	Evidence *Evidence
}

// Involve returns the value of Finding.Involved for the given members. It leaves out repetitions
// and zeros.
func Involve(ids ...fabric.MemberID) []fabric.MemberID {
	ids = slices.Compact(slices.Sorted(slices.Values(ids)))
	return slices.DeleteFunc(ids, func(id fabric.MemberID) bool { return id == 0 })
}

// A Verdict classifies a Finding.
type Verdict string

// Exposed means that there is proof that the member signed contradictory statements.
const Exposed Verdict = "exposed"

// ExposedCertificate means that there is such proof, but that it shows only which certificate was used. It
// counts as a conflict, because it names no member.
const ExposedCertificate Verdict = "exposed-certificate"

// TwoCertificates means that contradictory entries were signed in one leader's name under two certificates.
// It exposes neither, because a follower can cause it under an honest leader.
const TwoCertificates Verdict = "two-certificates"

// These verdicts are suspicions of one member.
const (
	// Missing means that the member was seen to vote or send data, but did not sign a statement
	// confirming it in time.
	Missing Verdict = "missing"
	// Mismatch means that the member signed entries or frames that differ from those received here.
	Mismatch Verdict = "mismatch"
	// Unelected means that the member acts as leader although no majority has signed a vote for it.
	Unelected Verdict = "unelected"
	// TwoProcesses means that two processes of the same member, each with its own key, have signed
	// contradictory statements, for example after the member's disk was rolled back or copied.
	TwoProcesses Verdict = "two-processes"
	// Unproven means that the member sent a malformed or badly signed message, or evidence under a
	// key that is not authenticated.
	Unproven Verdict = "unproven"
	// Impostor means that the member acted as the leader of a term in which a majority follows
	// another member.
	Impostor Verdict = "impostor"
	// Unsigned means that a member in strict mode refuses to follow the member, because it does not
	// sign its entries.
	Unsigned Verdict = "unsigned"
	// FalseCommit means that the member, as leader, announced a commit index that cannot be true.
	FalseCommit Verdict = "false-commit"
	// BadProposal means that the member forwarded a proposal that no member could have applied.
	BadProposal Verdict = "bad-proposal"
)

// These verdicts describe a fault of one of several members, which Finding.Involved lists.
const (
	// Fork means that two members store different entries where their logs must be equal.
	Fork Verdict = "fork"
	// TwoLeaders means that two members claim to lead one term, and that no majority is known to
	// follow either.
	TwoLeaders Verdict = "two-leaders"
	// Altered means that a proposal was committed with other content than its proposer gave it.
	Altered Verdict = "altered"
)

// Suspicions lists the verdicts that accuse one member without proof, and Conflicts lists those that
// involve several. An honest member can receive either kind.
var (
	Suspicions = []Verdict{
		Missing, Mismatch, Unelected, TwoProcesses, Unproven, Impostor, Unsigned, FalseCommit, BadProposal,
	}
	Conflicts = []Verdict{Fork, TwoLeaders, Altered, ExposedCertificate, TwoCertificates}
)

const (
	// repeatInterval is the minimum time between two reports of the same suspicion or conflict.
	repeatInterval = time.Minute
	// maxRecent bounds the findings that are reported within one repeatInterval for each verdict.
	// Senders can invent member IDs, so the number of members is no bound.
	maxRecent = 64
)

// A Throttle limits how often a finding without evidence is reported. The zero value is ready to use.
type Throttle struct {
	recent []recentFinding // oldest first
}

type recentFinding struct {
	verdict  Verdict
	member   fabric.MemberID
	involved []fabric.MemberID
	at       time.Duration
}

// Allow reports whether f should be reported at the time now, which must not decrease. It ignores
// f.Text.
func (t *Throttle) Allow(now time.Duration, f *Finding) bool {
	t.recent = slices.DeleteFunc(t.recent, func(r recentFinding) bool { return now-r.at >= repeatInterval })

	sameVerdict := 0
	for _, r := range t.recent {
		if r.verdict != f.Verdict {
			continue
		}
		if r.member == f.Member && slices.Equal(r.involved, f.Involved) {
			return false
		}
		sameVerdict++
	}
	if sameVerdict >= maxRecent {
		return false
	}

	t.recent = append(t.recent, recentFinding{verdict: f.Verdict, member: f.Member, involved: f.Involved, at: now})
	return true
}
