package election

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// canBeNominee reports whether a peer may be chosen as the next candidate, without considering its
// log.
func (a *Arbiter) canBeNominee(p *peer) bool {
	return a.participates(p) && p.row.claim.term == a.claim.term && p.row.is(flagFenced) && p.row.is(flagCanEndorse) && !p.row.is(flagPledged)
}

// candidate is a member that could be chosen to campaign next.
type candidate struct {
	id           fabric.MemberID
	lower, upper entry
	applyStalled bool
	endorsed     int // number of members that support it in this election attempt
}

// choose returns the member to support as the next candidate, or 0 if there is none. It prefers the
// most up-to-date log, then the member with the most supporters so far, then the lowest ID. If
// settled is false, some logs may still be growing, and choose compares the upper bounds of their
// last entries.
//
// A member that cannot apply entries is the last resort. It is not chosen while another member can
// win, even one that has failed in this election, nor while the old leader may return.
func (a *Arbiter) choose(attempt uint32, settled bool) fabric.MemberID {
	applies := func(c candidate) bool { return !c.applyStalled }
	mustApply := a.leaderMayReturn() || a.bestCandidate(attempt, settled, applies) != 0

	return a.bestCandidate(attempt, settled, func(c candidate) bool {
		if mustApply && c.applyStalled {
			return false
		}
		return !slices.Contains(a.excluded, c.id)
	})
}

// bestCandidate returns the best of the eligible members that can win, or 0 if there is none.
func (a *Arbiter) bestCandidate(attempt uint32, settled bool, eligible func(candidate) bool) fabric.MemberID {
	var best candidate
	highest := a.position.highest()
	for _, p := range a.peers {
		if a.isVoter(p.id) && a.canBeNominee(p) {
			highest = maxEntry(highest, p.row.upper)
		}
	}
	for _, half := range [...][]fabric.MemberID{a.members.Voters, a.members.Outgoing} {
		if best.id != 0 {
			break // Consider outgoing voters only if no incoming voter can win.
		}
		for _, id := range half {
			c, ok := a.candidate(id)
			if !ok || !eligible(c) {
				continue
			}
			if reach := c.logEnd(settled); reach.less(a.position.highest()) {
				continue // Never support a candidate whose log may be behind this member's own.
			}
			if !a.winnable(&c, settled) {
				continue // Skip this candidate, because it cannot get a majority.
			}
			c.endorsed = a.endorsers(id, attempt)
			if best.id == 0 || c.better(&best, highest, settled) {
				best = c
			}
		}
	}
	return best.id
}

// winnable reports whether a majority of members are responsive and could support the candidate c.
// A member whose log is more up to date than c's never supports c.
func (a *Arbiter) winnable(c *candidate, settled bool) bool {
	end := c.logEnd(settled)
	return a.majority(func(id fabric.MemberID) bool {
		if id == a.cfg.Self {
			return !end.less(a.position.highest())
		}
		p := a.peer(id)
		return a.canEndorse(id) && a.isPresent(p) && !end.less(p.row.upper)
	})
}

// logEnd returns the candidate's last log entry if the logs have stopped growing (settled), and
// otherwise the highest entry that its log may contain.
func (c *candidate) logEnd(settled bool) entry {
	if settled {
		return c.lower
	}
	return c.upper
}

func (c *candidate) better(o *candidate, highest entry, settled bool) bool {
	end, otherEnd := c.logEnd(settled), o.logEnd(settled)
	top, otherTop := !end.less(highest), !otherEnd.less(highest)
	switch {
	case top != otherTop:
		return top
	case !top && end != otherEnd:
		return otherEnd.less(end)
	case c.endorsed != o.endorsed:
		return c.endorsed > o.endorsed
	}
	return c.id < o.id
}

func (a *Arbiter) candidate(id fabric.MemberID) (candidate, bool) {
	if id == a.cfg.Self {
		self := candidate{id: id, lower: a.position.lower, upper: a.position.highest(), applyStalled: a.apply.stalled}
		return self, a.role != roleLeader
	}
	p := a.peer(id)
	if !a.canBeNominee(p) || !a.isPresent(p) || !a.majority(func(o fabric.MemberID) bool { return o == id || p.row.hears(o) }) {
		return candidate{}, false
	}
	// A leader that is alive but suspected by a majority is stuck and must not be chosen as the
	// candidate again.
	stuck := a.claim.kind == claimLead && a.claim.member == id && !p.row.is(flagSuspects)
	return candidate{id: id, lower: p.row.lower, upper: p.row.upper, applyStalled: p.row.is(flagApplyStalled)}, !stuck
}

// endorsers returns the number of peers that support id as the next candidate in the given election
// attempt.
func (a *Arbiter) endorsers(id fabric.MemberID, attempt uint32) (n int) {
	for _, p := range a.peers {
		if a.isVoter(p.id) && a.endorsesAt(p, id, attempt) {
			n++
		}
	}
	return n
}

func (a *Arbiter) endorsesAt(p *peer, id fabric.MemberID, attempt uint32) bool {
	return p != nil && a.participates(p) && p.row.endorsement == endorsement{a.claim.term, attempt, id}
}

// nominate tells the local raft to campaign once a majority has declared support for this member.
// It does so at most once per election attempt and never while raft leads. Old declarations do not
// count, because their authors may support another member before the vote request reaches them.
//
// The candidate chosen in a first attempt campaigns at most two terms above the highest known term,
// possibly after the others have given up on it. Candidates of later attempts use higher terms, so
// that such a late campaign can neither take their votes nor depose the winner.
func (a *Arbiter) nominate() {
	e := a.endorsement
	if !a.endorsing || e.nominee != a.cfg.Self || a.nominated == e || a.role == roleLeader {
		return
	}
	if !a.majority(func(id fabric.MemberID) bool {
		p := a.peer(id)
		return id == a.cfg.Self || p != nil && a.participates(p) && p.row.endorsement == e && a.now <= p.endorsementAt+a.peerEndorsementTimeout(p)/2
	}) {
		return
	}
	a.nominated = e
	term, reason := a.term, "own term"
	preCandidate := a.role == roleCampaigner && a.preVoteTerm == a.term+1
	if a.role != roleFollower && !preCandidate || a.term == 0 || a.term < a.claim.term {
		term, reason = max(a.claim.term, a.term+1), "raised term"
	}
	if e.attempt > 1 {
		term, reason = max(term, a.claim.term+uint64(min(e.attempt, maxTermSkip))), "raised term"
	}
	a.event(Event{Kind: EventNominated, Member: a.cfg.Self, Term: term, Attempt: e.attempt, Reason: reason})
	if a.mode() == On {
		// Raft will now vote for itself, however slow its disk is, so support no other candidate.
		a.pledge(a.cfg.Self)
		if preCandidate && term == a.term {
			a.rejectOwnPreVote()
		}
		self := uint64(a.cfg.Self)
		a.output.Inject = &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: &self, To: &self, Term: &term}
	}
}

// rejectOwnPreVote makes this member's raft a follower again without raising its term. A
// pre-candidate ignores MsgTimeoutNow. Losing a pre-vote changes nothing that raft persists.
func (a *Arbiter) rejectOwnPreVote() {
	for _, id := range a.voterIDs {
		a.output.Rejections = append(a.output.Rejections, &raftpb.Message{
			Type: raftpb.MsgPreVoteResp.Enum(), From: new(uint64(id)), To: new(uint64(a.cfg.Self)), Term: new(a.term), Reject: new(true),
		})
	}
}

// A Standing holds what decides between two replicas that could campaign: the term and index of the
// last log entry, and a rank that breaks ties.
type Standing struct{ LastTerm, LastIndex, Rank uint64 }

// Behind reports whether the log of s is less up to date than that of o, so that o would not vote
// for s.
func (s Standing) Behind(o Standing) bool {
	return entry{s.LastTerm, s.LastIndex}.less(entry{o.LastTerm, o.LastIndex})
}

// Outranks reports whether s is the better nominee. It applies the Arbiter's rule to logs that have
// stopped growing, with the rank in place of the member ID.
func (s Standing) Outranks(o Standing) bool {
	a := candidate{id: fabric.MemberID(s.Rank), lower: entry{s.LastTerm, s.LastIndex}}
	b := candidate{id: fabric.MemberID(o.Rank), lower: entry{o.LastTerm, o.LastIndex}}
	return a.better(&b, maxEntry(a.lower, b.lower), true)
}
