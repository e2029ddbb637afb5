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
	// Logged is the highest index that is applied, and that the member's stored log is known to have in its committed form.
	Logged uint64
	// Revision and AuthRevision grow by at most one per entry, and by the same amount on every member.
	Revision, AuthRevision int64
	Compacted              int64
	// Ready is true once the member has applied an entry that this process proposed, and so follows a live log.
	Ready bool
	// Suspect is true while a database that was restored, or that diverged before, is not verified.
	Suspect bool
}

// A query selects what two members summarize. Both have all of it.
type query struct {
	// Index selects the last request in the log up to that index.
	Index uint64
	// The changes after revision From and up to Revision are summarized.
	From, Revision int64
	// AllKeys also selects every key as of Revision, which reads the whole database.
	AllKeys bool
}

// A digest is the answer to a query.
type digest struct {
	// Entry is 0 if the member's log no longer has such a request.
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
	unreachable               // it did not answer
	undecided                 // the states cannot be compared yet
	doubtful                  // they appear to differ, but that is no reason for an established member to exit
	different
	equal
)

// A finding is what this member has learned from one peer.
type finding struct {
	peer   types.ID
	result result
	why    string // for doubtful and different
	// sameLog is true if both members have applied the same request at the same index.
	sameLog bool
	// suspect repeats the peer's sample. established is true if the peer is no suspect and has applied entries.
	suspect, established bool
	// leads is true if this member follows the peer. hashOnly is true if the peer has no checker, so that its log is unknown.
	leads, hashOnly bool
}

// An exchange holds the data of one comparison.
type exchange struct {
	// before and after are this member's samples around the peer's.
	before, peer, after sample
	query               query
	ours, theirs        digest
	// readyRevision is this member's revision when it became ready.
	readyRevision int64
	// strict and alarms repeat the Config.
	strict, alarms bool
}

// undecided returns what the peer's sample alone tells.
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
		// One of the two may be about to get a snapshot, which replaces whatever its database holds.
		return f
	}
	f.why = x.counterDifference()
	onlyValues := f.why == "" && (x.ours.Changes != x.theirs.Changes || x.ours.Keys != x.theirs.Keys)
	if onlyValues {
		f.why = fmt.Sprintf("member %s has other keys or values at revision %d", f.peer, x.query.Revision)
	}
	if f.why != "" {
		f.result = different
		// A member that has followed this log all along was not rolled back but damaged, which etcd's corruption alarm is for.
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
		if apart(s, p, s.Revision-p.Revision) {
			return fmt.Sprintf("it has revision %d at index %d, but member %s has revision %d at index %d", s.Revision, s.Low, p.Member, p.Revision, p.Low)
		}
		// Old versions of etcd let this counter drift in clusters whose data is sound, so it only counts against a restore.
		if s.Suspect && apart(s, p, s.AuthRevision-p.AuthRevision) {
			return fmt.Sprintf("it has auth revision %d at index %d, but member %s has %d at index %d", s.AuthRevision, s.Low, p.Member, p.AuthRevision, p.Low)
		}
	}
	return ""
}

// apart reports whether a counter of a, which exceeds that of b by lead, differs by more than the entries between them explain.
func apart(a, b sample, lead int64) bool {
	if lead < 0 {
		a, b, lead = b, a, -lead
	}
	return uint64(lead) > a.High-min(a.High, b.Low)
}

// A standing is what the verdict needs to know about this member.
type standing struct {
	suspect, voter, leader bool
	// overdue is true if some peer has contradicted this member for longer than disputeTimeout.
	overdue bool
}

// A verdict is the conclusion from all findings so far.
type verdict struct {
	verified, diverged bool
	// mayLead is true if nothing that is known speaks against this member's leading.
	mayLead bool
	// dispute describes a difference with some peer; it is "" if there is none.
	dispute string
}

// decide weighs the findings, one for every other voter.
//
// A majority decides, with one exception. Two members that were restored from one snapshot and then fed the third one's log agree
// with each other and are both wrong. So between members that apply the same log, a suspect never outweighs one that is not.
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
		// A suspect applies its leader's log, so a leader whose log cannot be compared can still testify against it.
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
		v.verified = !self.suspect || all[pending] == 0 && !leaderUnconfirmed // a witness may still answer
	case all[different] >= quorum:
		v.diverged = true
	default:
		// Members that were restored from different snapshots may have no majority. The leader's database then prevails.
		v.diverged = self.suspect && self.overdue && !self.leader && all[equal] == 0 && v.dispute != ""
	}
	return v
}
