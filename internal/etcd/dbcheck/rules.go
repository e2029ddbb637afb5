package dbcheck

import (
	"fmt"

	"go.etcd.io/etcd/client/pkg/v3/types"
)

// A sample describes a member's state machine at one moment.
type sample struct {
	Member types.ID
	// The counters were read without stopping the member, so they belong to some applied index from Low to High.
	Low  uint64
	High uint64
	// Logged is the highest applied index whose committed entry is known to be in the member's
	// stored log.
	Logged uint64
	// Revision and AuthRevision grow by at most one per entry, and by the same amount on every member.
	Revision     int64
	AuthRevision int64
	Compacted    int64
	// Ready is true once the member has applied an entry that its current process proposed, which
	// shows that it has caught up with the cluster's log.
	Ready bool
	// ReadyRevision is the member's revision at the time it became ready.
	ReadyRevision int64
	// Suspect is true if the database was restored or has diverged before, and has not been
	// verified since.
	Suspect bool
}

// A query selects the state that two members checksum. Both members must have all of that state.
type query struct {
	// Index selects the last client request in the raft log at or before that index.
	Index uint64
	// From and Revision select the changes in the revision range (From, Revision].
	From     int64
	Revision int64
	// AllKeys also selects every key as of Revision, which reads the whole database.
	AllKeys bool
}

// A digest holds the checksums for a query.
type digest struct {
	// Entry, Changes and Keys are the checksums of the selected log entry, the changes in the
	// revision range, and all keys. Entry is 0 if the entry is no longer in the member's log.
	Entry   uint64
	Changes uint64
	Keys    uint64
}

// recentRevisions is how many revisions every comparison covers.
const recentRevisions = 16

// common returns the query for the latest state that both members have.
func common(a, b sample) query {
	revision := min(a.Revision, b.Revision)
	return query{
		Index:    min(a.Logged, b.Logged),
		From:     max(revision-recentRevisions, a.Compacted, b.Compacted, 0),
		Revision: revision,
	}
}

// A result is the outcome of a comparison with one peer.
type result uint8

const (
	pending     result = iota // the peer has not answered yet
	unreachable               // the peer did not respond
	undecided                 // the states cannot be compared yet
	different
	equal
)

// A finding is the result of comparing this member's database with one peer's.
type finding struct {
	peer   types.ID
	url    string // the URL at which the peer answered
	result result
	why    string // describes the difference if result is different
	// sameLog is true if both members have applied the same request at the same index.
	sameLog bool
	// suspect is true if the peer's database was restored or has diverged, and is not verified yet.
	// established is true if the peer is not suspect and has applied entries.
	suspect     bool
	established bool
	// leads is true if the peer is this member's leader. hashOnly is true if the peer offers only
	// etcd's HashKV, so that the two logs cannot be compared.
	leads    bool
	hashOnly bool
	// scanned is true if the recent changes were equal, and the result comes from comparing all keys.
	scanned bool
}

// An exchange holds the data of one comparison between this member's database and a peer's.
type exchange struct {
	// before and after are this member's samples, taken before and after the peer's.
	before sample
	peer   sample
	after  sample
	query  query
	ours   digest
	theirs digest
}

// undecided returns an inconclusive comparison result, filled in with what the peer has reported
// about itself.
func (x *exchange) undecided() finding {
	return finding{
		peer:        x.peer.Member,
		result:      undecided,
		suspect:     x.peer.Suspect,
		established: !x.peer.Suspect && x.peer.Logged > 0,
	}
}

// compare classifies the two members' states. It returns the result different only if they cannot
// both result from applying one log to one initial database.
func (x *exchange) compare() finding {
	f := x.undecided()
	switch {
	case x.ours.Entry != 0 && x.ours.Entry == x.theirs.Entry:
		f.sameLog = true
	case x.ours.Entry != 0 && x.theirs.Entry != 0:
		f.result = different
		f.why = fmt.Sprintf("member %s has committed other entries up to index %d", f.peer, x.query.Index)
		return f
	case !x.peer.Ready || x.peer.High > x.before.Low:
		// Draw no conclusion yet, because either member may be about to receive a snapshot, which
		// would replace its database.
		return f
	}

	f.why = x.counterDifference()
	onlyValues := f.why == "" && (x.ours.Changes != x.theirs.Changes || x.ours.Keys != x.theirs.Keys)
	if onlyValues {
		f.why = fmt.Sprintf("member %s has other keys or values at revision %d", f.peer, x.query.Revision)
	}
	if f.why != "" {
		f.result = different
		return f
	}

	// The databases are comparable if the peer was sampled at an index at which this member had the
	// same revision, or if both have since made the same changes.
	idle := x.before.Revision == x.after.Revision && x.before.High <= x.peer.Low && x.peer.High <= x.after.Low
	busy := x.query.Revision > max(x.before.ReadyRevision, x.query.From)
	samePoint := idle || busy
	if f.sameLog && x.before.Ready && samePoint {
		f.result = equal
	}
	return f
}

// counterDifference describes how the revisions of the two databases contradict each other, or returns "".
func (x *exchange) counterDifference() string {
	p := x.peer
	for _, s := range []sample{x.before, x.after} {
		if inconsistent(s, p, s.Revision-p.Revision) {
			return fmt.Sprintf("this member has revision %d at index %d, but member %s has revision %d at index %d",
				s.Revision, s.Low, p.Member, p.Revision, p.Low)
		}

		// Old versions of etcd let the auth revision drift in healthy clusters, so it is compared
		// only if this member's database was restored or has diverged before.
		if s.Suspect && inconsistent(s, p, s.AuthRevision-p.AuthRevision) {
			return fmt.Sprintf("this member has auth revision %d at index %d, but member %s has %d at index %d",
				s.AuthRevision, s.Low, p.Member, p.AuthRevision, p.Low)
		}
	}
	return ""
}

// inconsistent reports whether a counter differs between two samples by more than the entries
// between them can explain. lead is the counter's value in a minus its value in b.
func inconsistent(a, b sample, lead int64) bool {
	if lead < 0 {
		a, b = b, a
		lead = -lead
	}
	return uint64(lead) > a.High-min(a.High, b.Low)
}

// samplesAgree reports whether equal digests would show that two peers have the same data. They would
// not if one peer might lack the other's last changes, as opposed to being about to apply them.
func samplesAgree(a, b sample) bool {
	if !a.Ready || !b.Ready || inconsistent(a, b, a.Revision-b.Revision) {
		return false
	}
	changedSinceReady := min(a.Revision, b.Revision) > max(a.ReadyRevision, b.ReadyRevision)
	return a.Revision == b.Revision || changedSinceReady
}

// digestsAgree reports whether two peers' answers to one query describe the same data.
func digestsAgree(a, b digest) bool {
	otherLog := a.Entry != 0 && b.Entry != 0 && a.Entry != b.Entry
	return !otherLog && a.Changes == b.Changes && a.Keys == b.Keys
}

// standing holds the facts about this member that the rules need in addition to the findings.
type standing struct {
	suspect    bool
	rolledBack bool
	voter      bool
}

// votes returns how much this member counts toward a majority.
func (s standing) votes() int {
	if s.voter {
		return 1
	}
	return 0
}

// quorum returns the size of a majority, given the number of other voters.
func (s standing) quorum(others int) int { return (others+s.votes())/2 + 1 }

// mustExit reports whether this member is known to have been restored or rolled back, and a majority
// of the voters differs from it and agrees on other data. That majority keeps the cluster available.
// There is one finding for each other voter, and agree compares two of them with each other.
//
// A majority alone is not enough, because its members may all have lost the same writes.
func mustExit(self standing, findings []finding, agree func(a, b finding) bool) bool {
	if !self.suspect && !self.rolledBack {
		return false
	}

	var opponents []finding
	for _, f := range findings {
		// A restored peer that has applied this member's log says nothing about this member's database.
		replayed := f.sameLog && f.suspect && !self.suspect
		if f.result == different && !replayed {
			opponents = append(opponents, f)
		}
	}

	// Split off those that agree with the first opponent, until too few remain.
	quorum := self.quorum(len(findings))
	for len(opponents) >= quorum {
		var rest []finding
		for _, f := range opponents[1:] {
			if !agree(opponents[0], f) {
				rest = append(rest, f)
			}
		}
		if len(opponents)-len(rest) >= quorum {
			return true
		}
		opponents = rest
	}
	return false
}

// A verdict is the conclusion about this member's database from all comparisons with peers so far.
type verdict struct {
	verified bool
	// mayLead is true if no comparison so far disqualifies this member from becoming the leader.
	mayLead bool
}

// decide computes the verdict on this member's database from the comparisons with the other voters,
// one finding for each.
//
// A majority verifies a database, with one exception. Two members that were restored from the same
// snapshot and then received the third member's log agree with each other, but are both wrong. A
// suspect therefore needs the agreement of a member that was not restored, if one applies the same log.
func decide(self standing, findings []finding) verdict {
	var count [equal + 1]int
	var witnessed, confirmed, established, leaderUnconfirmed bool
	for _, f := range findings {
		count[f.result]++

		// A difference from the leader counts even if the two logs cannot be compared, because this
		// member applies the leader's log.
		stockLeaderDiffers := f.leads && f.hashOnly && f.result == different
		if (f.sameLog && !f.suspect) || stockLeaderDiffers {
			witnessed = true
			confirmed = confirmed || f.result == equal
		}
		if f.leads && f.result != equal && !f.suspect {
			leaderUnconfirmed = true
		}
		established = established || f.established
	}

	quorum := self.quorum(len(findings))
	agreeing := self.votes() + count[equal]
	v := verdict{mayLead: agreeing+count[undecided] >= quorum && !(self.suspect && established)}
	switch {
	case !self.suspect:
		v.verified = agreeing >= quorum
	case witnessed:
		v.verified = confirmed
	default:
		// A restored member waits for the remaining peers and for its leader, because a peer that
		// was not restored could overrule the majority.
		v.verified = agreeing >= quorum && count[pending] == 0 && !leaderUnconfirmed
	}
	return v
}
