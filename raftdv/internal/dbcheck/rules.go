package dbcheck

import (
	"fmt"

	"go.etcd.io/etcd/client/pkg/v3/types"
)

// A sample describes a member's state machine at one moment.
type sample struct {
	Member types.ID
	// The counters were read without stopping the member, so they belong to some applied index from Low to High.
	Low, High uint64
	// Logged is the highest applied index whose committed entry is known to be in the member's
	// stored log.
	Logged uint64
	// Revision and AuthRevision grow by at most one per entry, and by the same amount on every member.
	Revision, AuthRevision int64
	Compacted              int64
	// Ready is true once the member has applied an entry that this process proposed, and so follows a live log.
	Ready bool
	// Suspect is true if the database was restored or has diverged before, and has not been
	// verified since.
	Suspect bool
}

// A query selects the state that two members checksum. Both members must have all of that state.
type query struct {
	// Index selects the last request in the log up to that index.
	Index uint64
	// From and Revision select the changes in the revision range (From, Revision].
	From, Revision int64
	// AllKeys also selects every key as of Revision, which reads the whole database.
	AllKeys bool
}

// A digest holds the checksums for a query.
type digest struct {
	// Entry is 0 if the selected request is no longer in the member's log.
	Entry, Changes, Keys uint64
}

// recentRevisions is how many revisions every comparison covers.
const recentRevisions = 16

// common returns the query for the latest state that both members have.
func common(a, b sample) query {
	revision := min(a.Revision, b.Revision)
	return query{Index: min(a.Logged, b.Logged), From: max(revision-recentRevisions, a.Compacted, b.Compacted, 0), Revision: revision}
}

// A result is the outcome of a comparison with one peer.
type result uint8

const (
	pending     result = iota // the peer has not answered yet
	unreachable               // the peer did not respond
	undecided                 // the states cannot be compared yet
	doubtful                  // the states appear to differ, but an established member should not exit for that
	different
	equal
)

// A finding is what this member has learned from one peer.
type finding struct {
	peer   types.ID
	result result
	why    string // describes the difference if result is doubtful or different
	// sameLog is true if both members have applied the same request at the same index.
	sameLog bool
	// suspect is copied from the peer's sample. established is true if the peer is not suspect and
	// has applied entries.
	suspect, established bool
	// leads is true if this member follows the peer. hashOnly is true if the peer has no checker, so that its log is unknown.
	leads, hashOnly bool
}

// An exchange holds the data of one comparison.
type exchange struct {
	// before and after are this member's samples, taken before and after the peer's.
	before, peer, after sample
	query               query
	ours, theirs        digest
	// readyRevision is this member's revision when it became ready.
	readyRevision int64
	// strict and alarms are copied from Config.
	strict, alarms bool
}

// undecided returns a finding based only on the peer's sample.
func (x *exchange) undecided() finding {
	return finding{peer: x.peer.Member, result: undecided, suspect: x.peer.Suspect, established: !x.peer.Suspect && x.peer.Logged > 0}
}

// compare reports "different" only for states that cannot both result from one log and one initial database.
func (x *exchange) compare() finding {
	f := x.undecided()
	switch {
	case x.ours.Entry != 0 && x.ours.Entry == x.theirs.Entry:
		f.sameLog = true
	case x.ours.Entry != 0 && x.theirs.Entry != 0:
		f.result, f.why = different, fmt.Sprintf("member %s has committed other entries up to index %d", f.peer, x.query.Index)
		return f
	case !x.peer.Ready || x.peer.High > x.before.Low:
		// Either member may be about to receive a snapshot, which would replace its database.
		return f
	}
	f.why = x.counterDifference()
	onlyValues := f.why == "" && (x.ours.Changes != x.theirs.Changes || x.ours.Keys != x.theirs.Keys)
	if onlyValues {
		f.why = fmt.Sprintf("member %s has other keys or values at revision %d", f.peer, x.query.Revision)
	}
	if f.why != "" {
		f.result = different
		// A member that has always followed this log is corrupted, not rolled back. etcd's
		// corruption alarm handles that case.
		if f.sameLog && !x.before.Suspect && !x.strict && (onlyValues || x.alarms) {
			f.result = doubtful
		}
		return f
	}
	// Either the peer was sampled at an index at which this member had the same revision, or both have since made the same changes.
	idle := x.before.Revision == x.after.Revision && x.before.High <= x.peer.Low && x.peer.High <= x.after.Low
	busy := x.query.Revision > max(x.readyRevision, x.query.From)
	if f.sameLog && x.before.Ready && (idle || busy) {
		f.result = equal
	}
	return f
}

// counterDifference describes how the revisions of the two databases contradict each other, or returns "".
func (x *exchange) counterDifference() string {
	p := x.peer
	for _, s := range []sample{x.before, x.after} {
		if inconsistent(s, p, s.Revision-p.Revision) {
			return fmt.Sprintf("it has revision %d at index %d, but member %s has revision %d at index %d", s.Revision, s.Low, p.Member, p.Revision, p.Low)
		}
		// Old versions of etcd let this counter drift in healthy clusters, so it is compared only
		// for a suspect database.
		if s.Suspect && inconsistent(s, p, s.AuthRevision-p.AuthRevision) {
			return fmt.Sprintf("it has auth revision %d at index %d, but member %s has %d at index %d", s.AuthRevision, s.Low, p.Member, p.AuthRevision, p.Low)
		}
	}
	return ""
}

// inconsistent reports whether a counter differs between two samples by more than the entries
// between them can explain. lead is the counter's value in a minus its value in b.
func inconsistent(a, b sample, lead int64) bool {
	if lead < 0 {
		a, b, lead = b, a, -lead
	}
	return uint64(lead) > a.High-min(a.High, b.Low)
}

// standing is the state of this member that affects the verdict.
type standing struct {
	suspect, voter, leader bool
	// overdue is true if some peer has contradicted this member for longer than disputeTimeout.
	overdue bool
}

// A verdict is the conclusion from all findings so far.
type verdict struct {
	verified, diverged bool
	// mayLead is true if no finding so far disqualifies this member from leading.
	mayLead bool
	// dispute describes a difference with some peer; it is "" if there is none.
	dispute string
}

// decide computes the verdict from the findings, of which there is one for every other voter.
//
// A majority decides, with one exception. Two members that were restored from the same snapshot and
// then received the third member's log agree with each other, but are both wrong. Among members
// that apply the same log, suspect members therefore never outvote a member that is not suspect.
func decide(self standing, findings []finding) verdict {
	var v verdict
	own := 0
	if self.voter {
		own = 1
	}
	quorum := (len(findings)+own)/2 + 1
	var all, witnesses [equal + 1]int
	witnessed, established, leaderUnconfirmed := false, false, false
	for _, f := range findings {
		if f.why != "" {
			v.dispute = f.why
		}
		if f.result == different && f.sameLog && f.suspect && !self.suspect {
			continue
		}
		all[f.result]++
		// A suspect member applies its leader's log, so a difference from the leader counts even if
		// their logs cannot be compared.
		if f.sameLog && !f.suspect || f.leads && f.hashOnly && f.result == different {
			witnesses[f.result]++
			witnessed = true
		}
		established = established || f.established
		leaderUnconfirmed = leaderUnconfirmed || f.leads && f.result != equal && !f.suspect
	}
	v.mayLead = own+all[undecided]+all[equal] >= quorum && !(self.suspect && established)
	switch {
	case self.suspect && witnessed:
		v.verified = witnesses[equal] > 0
		v.diverged = !v.verified && witnesses[different] > 0
	case own+all[equal] >= quorum:
		// a peer that is not suspect may still respond
		v.verified = !self.suspect || all[pending] == 0 && !leaderUnconfirmed
	case all[different] >= quorum:
		v.diverged = true
	default:
		// Members that were restored from different snapshots may have no majority. The leader's database then prevails.
		v.diverged = self.suspect && self.overdue && !self.leader && all[equal] == 0 && v.dispute != ""
	}
	return v
}
