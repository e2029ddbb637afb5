package election

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// Sent records the messages that raft is about to send, in order. They are the only reliable
// evidence of raft's term, because raft may silently ignore a message that it receives.
func (a *Arbiter) Sent(now time.Duration, msgs []*raftpb.Message) {
	a.setNow(now)
	a.progress++ // Only raft's Ready loop calls Sent, so the counter stops when that loop stalls.
	claim, transfer := a.claim, a.transfer
	for _, m := range msgs {
		if m.GetFrom() == uint64(a.cfg.Self) {
			a.observeSent(m)
		}
	}
	if a.claim != claim || a.transfer != transfer || a.inElection() || len(a.held) > 0 || a.lastSection.is(flagIdle) && !a.idle() {
		a.step()
		return
	}
	a.stepIfDue()
}

// Appending records that raft has produced entries of the given term, which it may not be allowed to
// send yet. If this member is campaigning in that term and has heard of no other leader, the entries
// are its own, so it has won. Without this call, the members would learn that only from its first
// message, and might give up on the campaign before.
func (a *Arbiter) Appending(now time.Duration, term uint64) {
	a.setNow(now)
	if a.role == roleCampaigner && a.claim == (claim{term, a.cfg.Self, claimCampaign}) {
		a.role = roleLeader
		a.adoptClaim(claim{term, a.cfg.Self, claimLead})
		a.step()
	}
}

// observeSent updates the arbiter's model of raft from one outgoing message.
func (a *Arbiter) observeSent(m *raftpb.Message) {
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
		a.raiseTerm(m.GetTerm())
		a.role = roleLeader
		a.adoptClaim(claim{m.GetTerm(), a.cfg.Self, claimLead})
		a.measureRoundTrip(m)
		a.expectAnswer(m)
		if m.GetType() == raftpb.MsgApp {
			a.position.appended(m)
		}
		if len(m.GetEntries()) > 0 || len(m.GetContext()) > 0 || m.GetType() == raftpb.MsgSnap {
			a.lastWork = a.now
		}
	case raftpb.MsgVote:
		a.raiseTerm(m.GetTerm())
		a.role = roleCampaigner
		a.position.campaigned(m)
		a.noteRound(claim{m.GetTerm(), a.cfg.Self, claimCampaign})
		a.adoptClaim(a.lastCampaign)
		a.pledge(a.cfg.Self)
	case raftpb.MsgPreVote:
		a.role, a.preVoteTerm, a.own.raftTimedOutAt = roleCampaigner, m.GetTerm(), a.now
		a.position.campaigned(m)
		if a.ignoreGrants = a.mode() == On && a.inElection() && !a.isPreferred(m); a.ignoreGrants {
			// Do not record this pre-vote, because an election is in progress and the other members
			// will hold it back.
			return
		}
		a.notePreVote(m)
		a.pledge(a.cfg.Self)
	case raftpb.MsgVoteResp, raftpb.MsgPreVoteResp:
		a.observeVoteResponse(m)
	case raftpb.MsgAppResp:
		a.raiseTerm(m.GetTerm())
		if m.GetIndex() == 0 && !m.GetReject() {
			// Raft sends a MsgAppResp without an index to a leader of an older term, whatever its
			// own role is. The message therefore does not show that raft is a follower.
			return
		}
		a.role, a.own.writeAt = roleFollower, a.now
		a.position.answer(m, a.leaderLastEntry(fabric.MemberID(m.GetTo())))
	case raftpb.MsgHeartbeatResp:
		a.raiseTerm(m.GetTerm())
		a.role = roleFollower
	case raftpb.MsgTimeoutNow:
		a.raiseTerm(m.GetTerm())
		a.transfer, a.transferAt = fabric.MemberID(m.GetTo()), a.now
		a.successor, a.successorUntil = a.transfer, a.now+a.cfg.Backoff
	}
}

// observeVoteResponse records raft's response to a vote or pre-vote request. A vote request raises
// raft's term whether or not it is granted. A granted pre-vote does not reveal raft's term.
func (a *Arbiter) observeVoteResponse(m *raftpb.Message) {
	candidate := fabric.MemberID(m.GetTo())
	isPreVote := m.GetType() == raftpb.MsgPreVoteResp
	if !isPreVote || m.GetReject() {
		a.raiseTerm(m.GetTerm())
	}
	switch {
	case m.GetReject() && a.pledgedTo == candidate:
		a.pledgedTo = 0
	case !m.GetReject():
		if p := a.peer(candidate); !isPreVote || p == nil || p.grantOwed {
			a.pledge(candidate)
			if p != nil {
				p.grantOwed = false
			}
		}
		if !isPreVote && a.role == roleCampaigner {
			a.role = roleFollower
		}
	}
}

// leaderLastEntry returns the last entry that the leader, in its published state, reports having
// sent.
func (a *Arbiter) leaderLastEntry(id fabric.MemberID) entry {
	if p := a.peer(id); p != nil && p.seen && p.row.claim.member == id && p.row.claim.kind == claimLead {
		return p.row.lower
	}
	return entry{^uint64(0), 0} // matches no entry
}

// raiseTerm records that raft's term is at least term.
func (a *Arbiter) raiseTerm(term uint64) {
	if term <= a.term {
		return
	}
	a.term = term
	a.role = roleFollower
	if a.lastCampaign.term == term {
		a.adoptClaim(a.lastCampaign)
	}
	a.adoptClaim(claim{term: term})
}

// adoptClaim records c as the current leader or candidate if it supersedes the one known so far.
// The caller has established that c is trustworthy.
func (a *Arbiter) adoptClaim(c claim) {
	if !c.above(a.claim) {
		return
	}
	old := a.claim
	a.claim, a.claimSince, a.backoffUntil, a.fenced, a.abstainReported = c, a.now, 0, false, ""
	if c.term > old.term {
		a.transfer = 0
	}
	if p := a.peer(c.member); p != nil {
		p.progressAt = a.now
	}
	a.countCampaign(c)
	if a.endorsing && c.term > a.endorsement.term && (c.member == a.endorsement.nominee || c.kind == claimLead) {
		a.endorsing = false // The chosen candidate is campaigning, or a leader has been elected.
	}
	if c.kind == claimLead {
		a.lastLeaderTerm = c.term
		if p := a.peer(c.member); p != nil {
			p.disruption.campaigns, p.disruption.tooSoonAt = [len(p.disruption.campaigns)]time.Duration{}, 0
		}
	}
	if c.kind == claimLead && c.member == a.cfg.Self {
		for _, p := range a.peers {
			p.rtt = rttEstimator{}
		}
	}
	if c.kind == claimLead && a.mode() != Off {
		e := Event{Kind: EventElected, Member: c.member, Term: c.term}
		if a.electing {
			e.Took, e.Detection = a.now-a.electionStart, a.electionStart-min(a.leaderLastHeard, a.electionStart)
		}
		a.event(e)
		a.electing, a.excluded = false, nil
	}
}

// countCampaign makes the arbiter back off after repeated failed campaigns. Each campaign resets
// the election timer of every raft node. That can starve the only member able to win if the arbiter
// does not know its log position. Raft's own timeout is at most two Backoffs.
func (a *Arbiter) countCampaign(c claim) {
	switch c.kind {
	case claimLead:
		a.failedCampaigns = 0
	case claimCampaign:
		if a.failedCampaigns++; a.failedCampaigns >= maxFailedCampaigns {
			a.backoffUntil = a.now + 2*a.cfg.Backoff
		}
	}
}

// pledge records that the local raft has voted, or may have voted, for a candidate. This member
// supports no other candidate until that campaign succeeds or fails.
func (a *Arbiter) pledge(to fabric.MemberID) {
	a.pledgedTo, a.pledgedUntil = to, a.now+a.cfg.AttemptTimeout
}

// forced reports whether m is a campaign that overrides the leader's lease, so that raft always
// adopts its term.
func forced(m *raftpb.Message) bool { return string(m.GetContext()) == "CampaignTransfer" }

// noteRound records that raft has received or started a campaign, which counts as one round of the
// election.
func (a *Arbiter) noteRound(c claim) {
	if c == a.lastCampaign {
		return
	}
	a.lastCampaign = c
	if p := a.peer(c.member); p != nil {
		p.pledgedAt, p.preVotedAt = 0, 0 // The peer's pre-vote has led to a campaign.
	}
	if a.mode() != Off {
		a.event(Event{Kind: EventRound, Member: c.member, Term: c.term})
	}
}

// observeDelivered updates the arbiter's model of raft from a message that is being passed to raft.
func (a *Arbiter) observeDelivered(m *raftpb.Message) {
	from := fabric.MemberID(m.GetFrom())
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgSnap, raftpb.MsgHeartbeat:
		if m.GetTerm() < a.term {
			return
		}
		a.raiseTerm(m.GetTerm())
		a.role = roleFollower
		a.adoptClaim(claim{m.GetTerm(), from, claimLead})
		if m.GetType() != raftpb.MsgHeartbeat {
			if !a.writing() {
				a.own.writeAt = a.now
			}
			a.position.deliver(m)
		}
	case raftpb.MsgVote:
		if m.GetTerm() > a.term {
			a.noteRound(claim{m.GetTerm(), from, claimCampaign})
			a.pledge(from)
			if forced(m) {
				a.raiseTerm(m.GetTerm())
			}
		}
	case raftpb.MsgPreVote:
		if p := a.peer(from); m.GetTerm() > a.term && p != nil && !a.isTooSoon(p.pledgedAt) {
			p.pledgedAt, p.grantOwed = a.now, true
			a.pledge(from)
		}
	case raftpb.MsgTimeoutNow:
		if m.GetTerm() >= a.term && a.role != roleLeader {
			// Raft will now vote for itself, however long its disk takes, so support no other
			// candidate.
			a.pledge(a.cfg.Self)
		}
	default:
		if raisesTerm(m) {
			a.observeResponse(m)
		}
	}
}

// observeResponse records a response that is being passed to raft. Raft adopts the term of any
// response from a known member, and from then on ignores older leaders.
func (a *Arbiter) observeResponse(m *raftpb.Message) {
	if a.peer(fabric.MemberID(m.GetFrom())) != nil {
		a.raiseTerm(m.GetTerm())
	}
}
