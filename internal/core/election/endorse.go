package election

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// maxTermSkip bounds how many terms a candidate skips. A candidate that replaces a failed one
// campaigns for a higher term, so that the earlier candidate cannot depose it if it was merely
// slow.
const maxTermSkip = 16

// maxTimeoutDoublings bounds the number of times AttemptTimeout is doubled in later attempts of the
// same election.
const maxTimeoutDoublings = 2

// An endorser gives this member's endorsements, at most one per attempt (invariant E4), and follows
// each until its nominee campaigns or fails. If a majority endorses this member, it tells the local
// raft to campaign.
type endorser struct {
	facts
	disk       *diskProbe
	pledge     *pledge
	preVotes   *preVotes
	abstention *abstention
	chooser    chooser

	// last is the latest endorsement. It stays in the row after it has ceased to be binding.
	//
	// Invariant: while binding is true, last has a nominee, and neither last nor givenAt changes.
	last    endorsement
	givenAt time.Duration
	binding bool
	// rivalTerm is the highest term for which another member may campaign in this election, because this
	// member has endorsed it or has missed an attempt.
	rivalTerm uint64

	// excluded lists the nominees that have failed in this election. Members whose lists differ may
	// choose different nominees, so all clear their lists after a split.
	excluded []fabric.MemberID
	// nominated is the last endorsement of this member that a majority shared. While it equals last,
	// the nomination for this attempt has been made.
	nominated endorsement
	withheld  bool // see Arbiter.Withhold
}

// ready reports whether the previous attempt is over, and nothing delays the next.
func (e *endorser) ready() bool {
	return !e.binding && !e.withheld && !e.disk.probing
}

// propose returns the endorsement that this member would give now. Its nominee is 0 if no eligible
// member can win.
func (e *endorser) propose(settled bool) endorsement {
	attempt := e.nextAttempt()
	return endorsement{
		term:    e.leader.claim.term,
		attempt: attempt,
		nominee: e.chooser.choose(attempt, settled, e.excluded),
	}
}

// nextAttempt returns the number of the next attempt in which this member can take part. Attempts
// are counted from the last leader, even if failed campaigns have raised the term since.
//
// startingTerm depends on that. Suppose that m3 is nominated in attempt 2 of term 5, and stalls
// before it requests votes for term 8. A late request of the first nominee then takes the others to
// term 6. If they began again with attempt 1, m4 would win term 7, and m3 would resume and depose it.
func (e *endorser) nextAttempt() uint32 {
	n := uint32(1)
	if e.last.term >= e.leader.lastLeaderTerm {
		n = e.last.attempt + 1
	}

	for _, p := range e.roster.peers {
		if !e.roster.isVoter(p.id) || !e.roster.participates(p) {
			continue
		}

		switch theirs := p.row.endorsement; {
		case theirs.term < e.leader.lastLeaderTerm:
			// It belongs to an earlier election.
		case theirs.attempt > maxAttempt/2:
			// A faulty peer must not make correct members exhaust the range.
		case theirs.term == e.leader.claim.term:
			// Join the peer's attempt.
			n = max(n, theirs.attempt)
		case theirs.term < e.leader.claim.term:
			// The peer's attempt ended when the term rose.
			n = max(n, theirs.attempt+1)
		}
	}
	return n
}

// isDeciding reports whether this member would complete a majority by giving the endorsement next.
func (e *endorser) isDeciding(next endorsement) bool {
	if next.nominee == 0 {
		return false
	}
	return e.roster.majorityWithSelf(func(p *peer) bool {
		return e.roster.participates(p) && p.row.endorsement == next
	})
}

// give makes next this member's endorsement.
func (e *endorser) give(next endorsement) {
	e.noteRivals(next)
	e.last = next
	e.givenAt = e.now
	e.binding = true

	// A pre-vote that raft has in progress would produce a second candidate.
	e.preVotes.supersedeOwn()
}

// noteRivals updates rivalTerm before next replaces the last endorsement.
func (e *endorser) noteRivals(next endorsement) {
	previous := e.last.attempt
	if e.last.term < e.leader.lastLeaderTerm {
		previous = 0
		e.rivalTerm = 0
	}

	switch {
	case next.nominee != e.cfg.Self:
		e.rivalTerm = max(e.rivalTerm, next.maxCampaignTerm())
	case next.attempt > previous+1:
		missed := endorsement{term: next.term, attempt: next.attempt - 1}
		e.rivalTerm = max(e.rivalTerm, missed.maxCampaignTerm())
	}
}

// withdraw ends the endorsement early. The nominee may rely on it until its original expiry, so
// this member abstains until then.
func (e *endorser) withdraw() {
	if e.binding {
		e.binding = false
		e.abstention.extend(e.givenAt + e.timeout())
	}
}

// timeout returns how long the endorsement is binding.
func (e *endorser) timeout() time.Duration {
	return e.cfg.AttemptTimeout << doublings(e.last.attempt)
}

// peerTimeout returns how long the endorsement of p is binding in the current attempt. The peer may
// not have adopted this member's longer timeouts yet.
func (e *endorser) peerTimeout(p *peer) time.Duration {
	theirs := max(p.row.attemptTimeout, e.base.AttemptTimeout)
	return min(e.cfg.AttemptTimeout, theirs) << doublings(e.last.attempt)
}

// doublings returns how often the timeout of an attempt is doubled. Later attempts get more time,
// because a failed nominee cannot be distinguished from a slow network.
func doublings(attempt uint32) uint32 {
	return min(max(attempt, 1)-1, maxTimeoutDoublings)
}

// recentlyEndorsed reports whether a campaign of id may be the result of the last endorsement.
func (e *endorser) recentlyEndorsed(id fabric.MemberID) bool {
	// The campaign can arrive after the endorsement has expired, because the nominee must write its own
	// vote to disk before it sends any request. A second timeout allows for that, so that a slow nominee
	// is not counted as disruptive. The factor is a margin, and no invariant depends on its exact value.
	return e.last.attempt != 0 && e.last.nominee == id && e.now < e.givenAt+2*e.timeout()
}

// closeAttempt ends the endorsement if its nominee has failed or the time has run out.
func (e *endorser) closeAttempt() {
	if !e.binding {
		return
	}
	if !e.roster.hears(e.last.nominee) {
		e.binding = false
		e.exclude(e.last.nominee, e.last.attempt, "closed")
		return
	}

	possible := e.canStillBeNominated()
	limit := e.timeout()
	if e.isSplit() {
		// Members notice a split at different times, so they wait briefly before the next attempt.
		limit = min(limit, e.cfg.SettleTimeout)
	}
	if possible && e.now < e.givenAt+limit {
		return
	}

	e.binding = false
	switch {
	case !e.mayHaveBeenNominated():
		// The nominee is not at fault. If a split counted against it, two members that endorse each other
		// would exclude each other forever. Members may disagree about which of the earlier nominees
		// failed, and would split again, so start over with all members eligible.
		e.readmitAll()
	case possible:
		// The nominee may have had a majority, but has not campaigned in time.
		e.exclude(e.last.nominee, e.last.attempt, "timeout")
	}
}

// canStillBeNominated reports whether the nominee can still gain a majority in this attempt.
func (e *endorser) canStillBeNominated() bool {
	// The nominee does not campaign unless it has endorsed itself.
	if nominee := e.roster.peer(e.last.nominee); nominee != nil && !e.canJoin(nominee) {
		return false
	}
	return e.roster.majorityWithSelf(e.canJoin)
}

// canJoin reports whether p may contribute to a majority in this attempt.
func (e *endorser) canJoin(p *peer) bool {
	if p.suspected() {
		return false
	}
	if !p.seen || p.row.endorsement == e.last {
		return true
	}

	// A member that has moved on to a later attempt or a newer term never returns to this one.
	movedOn := p.row.claim.term > e.last.term || p.row.endorsement.above(e.last)
	return !movedOn && e.roster.isPresent(p)
}

// isSplit reports whether so many members have endorsed others in this attempt that the nominee
// cannot win.
func (e *endorser) isSplit() bool {
	return !e.roster.majorityWithSelf(func(p *peer) bool {
		if p.suspected() {
			return false
		}
		nominee, known := p.endorsementIn(e.last.term, e.last.attempt)
		return !known || nominee == e.last.nominee
	})
}

// mayHaveBeenNominated reports whether the nominee may have had a majority. If not, it is not at
// fault for failing to campaign.
func (e *endorser) mayHaveBeenNominated() bool {
	return e.roster.majorityWithSelf(func(p *peer) bool {
		if p.suspected() {
			return false
		}
		if nominee, known := p.endorsementIn(e.last.term, e.last.attempt); known {
			return nominee == e.last.nominee
		}

		// This member may have missed the row with the endorsement.
		return e.roster.isPresent(p)
	})
}

// exclude removes a failed nominee from this election.
func (e *endorser) exclude(id fabric.MemberID, attempt uint32, reason string) {
	if !slices.Contains(e.excluded, id) {
		e.excluded = append(e.excluded, id)
	}

	// If the nominee merely took too long, all disks may be stalled, and each further campaign would
	// only raise the term. The next endorsement therefore waits for a test write.
	if p := e.roster.peer(id); p == nil || !p.suspected() {
		e.disk.start()
	}

	e.event(Event{Kind: EventFailed, Member: id, Term: e.leader.claim.term, Attempt: attempt, Reason: reason})
}

// readmitAll makes the failed nominees eligible again.
func (e *endorser) readmitAll() {
	e.excluded = nil
}

// nominate tells the local raft to campaign once a majority has endorsed this member. It does so at
// most once per attempt, and never while raft leads.
func (e *endorser) nominate() {
	endorsesSelf := e.binding && e.last.nominee == e.cfg.Self
	if !endorsesSelf || e.nominated == e.last || e.raft.role == roleLeader {
		return
	}

	hasMajority := e.roster.majorityWithSelf(func(p *peer) bool {
		// An endorsement stays in its author's row after it has expired. If this member counted one that
		// is about to, the author could endorse the next nominee before the vote request reached it, and
		// two candidates would compete. Half of the timeout is left for the row and the request to travel.
		fresh := e.now <= p.endorsementAt+e.peerTimeout(p)/2
		return fresh && e.roster.participates(p) && p.row.endorsement == e.last
	})
	if !hasMajority {
		return
	}

	e.nominated = e.last
	term, reason := e.startingTerm()
	e.event(Event{Kind: EventNominated, Member: e.cfg.Self, Term: term, Attempt: e.last.attempt, Reason: reason})
	if e.mode != On {
		return
	}

	// Raft will now vote for itself, but a slow disk may delay its vote requests. Without the pledge,
	// this member could meanwhile endorse another nominee, and so help to start a rival campaign.
	e.pledge.give(e.cfg.Self)
	if e.raft.isPreCandidate() && term == e.raft.term {
		e.rejectOwnPreVote()
	}

	self := uint64(e.cfg.Self)
	e.output.Inject = &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: &self, To: &self, Term: &term}
}

// startingTerm returns the term of the MsgTimeoutNow that starts this member's campaign, which will
// be for the following term. It also returns the reason for EventNominated.
func (e *endorser) startingTerm() (term uint64, reason string) {
	highest := e.leader.claim.term
	term = e.raft.term
	reason = "own term"

	// Only a follower obeys MsgTimeoutNow. A pre-candidate can be made one in its own term, but a
	// candidate needs a higher term.
	obeys := e.raft.role == roleFollower || e.raft.isPreCandidate()
	if !obeys || term == 0 || term < highest {
		term = max(highest, term+1)
		reason = "raised term"
	}

	// An earlier nominee may still campaign after the others have given up on it, so each attempt uses
	// a term above those before it, up to maxTermSkip. If the highest known term is 5:
	//
	//	attempt  MsgTimeoutNow            campaign
	//	1        5, or 6 if raised above  6 or 7
	//	2        5+2                      8
	//	3        5+3                      9
	//
	// Suppose that m2, the first nominee, stalls just before it requests votes for term 7. If m3 won
	// term 6 in attempt 2, m2 would resume and depose it. As m3 wins term 8, m2's requests are ignored.
	//
	// Only the terms that another nominee may use are skipped. When rows are lost, attempts often repeat
	// with the same nominee.
	limit := highest + uint64(min(e.last.attempt, maxTermSkip))
	if rival := min(e.highestRivalTerm(), limit); rival > term {
		term = rival
		reason = "raised term"
	}
	return term, reason
}

// highestRivalTerm returns the highest term for which another member may campaign as the nominee of an
// earlier attempt, or 0 if there is no such member.
func (e *endorser) highestRivalTerm() uint64 {
	if e.last.attempt == 1 {
		return 0
	}

	term := e.rivalTerm
	for _, p := range e.roster.peers {
		for _, theirs := range p.endorsements {
			inThisElection := theirs.attempt != 0 && theirs.term >= e.leader.lastLeaderTerm
			if inThisElection && e.last.above(theirs) && theirs.nominee != e.cfg.Self {
				term = max(term, theirs.maxCampaignTerm())
			}
		}
	}
	return term
}

// maxCampaignTerm returns the highest term for which the nominee may campaign; see startingTerm.
func (e endorsement) maxCampaignTerm() uint64 {
	return e.term + uint64(e.attempt) + 1
}

// rejectOwnPreVote makes this member's raft a follower again without raising its term. A
// pre-candidate ignores MsgTimeoutNow. Losing a pre-vote changes nothing that raft persists.
func (e *endorser) rejectOwnPreVote() {
	for _, id := range e.roster.voterIDs {
		e.output.Rejections = append(e.output.Rejections, &raftpb.Message{
			Type:   raftpb.MsgPreVoteResp.Enum(),
			From:   new(uint64(id)),
			To:     new(uint64(e.cfg.Self)),
			Term:   new(e.raft.term),
			Reject: new(true),
		})
	}
}

// claimAdopted ends the endorsement if its nominee is campaigning, or a leader has been elected.
func (e *endorser) claimAdopted(c claim) {
	if c.term > e.last.term && (c.member == e.last.nominee || c.kind == claimLead) {
		e.binding = false
	}
}

// peerRestarted ends an endorsement of p, whose new incarnation will abstain for longer than this
// attempt lasts.
func (e *endorser) peerRestarted(p *peer) {
	if e.binding && e.last.nominee == p.id && p.seen {
		e.binding = false
		e.exclude(p.id, e.last.attempt, "restarted")
	}
}

func (e *endorser) reset() {
	e.binding = false
	e.readmitAll()
}

func (e *endorser) addTimers(next *earliest) {
	next.add(e.givenAt + e.cfg.SettleTimeout)
	next.add(e.givenAt + e.timeout())
}
