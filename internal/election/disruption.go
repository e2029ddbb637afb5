package election

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// Disruptive members: a member's raft may campaign again and again, whatever leases say, so that
// its term is always ahead of all others. Holding back its vote requests while a leader works is
// not enough. It answers the leader with its own term, and raft steps down at that answer. Then its
// requests make every raft start its timeout again, and its claims make every arbiter wait for it
// to win.
//
// raft waits for its election timeout between two campaigns, and an arbiter starts one only with a
// majority's endorsement. So a member that campaigns again sooner, without that, is disruptive. Its
// campaigns are dropped, and also what its answers say of its term, until it has stopped for a
// Backoff.

const (
	// So many campaigns of a member within campaignWindow Backoffs are too many, however they are
	// spread. raft's timeouts last at least one Backoff and 1.5 on average, and clocks differ.
	maxCampaigns   = 5
	campaignWindow = 3.9
	// maxDeposals bounds how often the pause is doubled before a member may depose a working leader
	// by its term again.
	maxDeposals = 4
	// maxRaises bounds how often in a Backoff a peer's answers may raise the own raft's term above
	// all claims.
	maxRaises = 8
)

// disruption is the recent history of a peer's campaigns.
type disruption struct {
	lastTerm     uint64                          // of its newest campaign, as a vote request or its row showed
	campaigns    [maxCampaigns - 1]time.Duration // when its last unsolicited campaigns showed, newest first; 0: none since it led, or since this loop was late
	acceptedTerm uint64                          // of its newest campaign that did not come too soon
	tooSoonAt    time.Duration                   // when a campaign last came too soon; 0: never
	restartedAt  time.Duration                   // when it last restarted
	returnedAt   time.Duration                   // when it was last heard after a pause
	// deposals counts how often its term deposed a working leader without a long pause in between,
	// the last time at deposedAt.
	deposals  int
	deposedAt time.Duration
	// termRaises counts how often its answers raised the own raft's term since raisedAt.
	termRaises int
	raisedAt   time.Duration
	refusedAt  time.Duration // when a dropped answer was last reported; 0: never
}

// noteCampaign records a campaign of a peer, which its row or a vote request shows.
func (a *Arbiter) noteCampaign(p *peer, term uint64) {
	d := &p.disruption
	if term <= d.lastTerm || term <= a.term || a.term != 0 && term > a.term+MaxTermLift {
		return
	}
	oldest := d.campaigns[len(d.campaigns)-1]
	d.lastTerm = term
	if a.mode() == Off || a.isSolicited(p.id, term) || d.returnedAt != 0 && a.now < d.returnedAt+a.cfg.AttemptTimeout {
		d.acceptedTerm = term // it was solicited, or nobody knows when it began
		return
	}
	tooSoon := a.isTooSoon(d.campaigns[0]) || oldest != 0 && a.now < oldest+time.Duration(campaignWindow*float64(a.cfg.Backoff))
	copy(d.campaigns[1:], d.campaigns[:])
	if d.campaigns[0] = a.now; !tooSoon {
		d.acceptedTerm = term
		return
	}
	if !a.isDisruptive(p) {
		a.event(Event{Kind: EventDisruptive, Member: p.id, Term: term})
	}
	d.tooSoonAt = a.now
}

// noteRestart records that a peer restarted. Its new process campaigns when its own timer says so,
// so the history starts again, at most once in a Backoff.
func (a *Arbiter) noteRestart(p *peer) {
	if d := &p.disruption; d.restartedAt == 0 || a.now >= d.restartedAt+a.cfg.Backoff {
		*d = disruption{restartedAt: a.now, returnedAt: d.returnedAt, tooSoonAt: d.tooSoonAt, deposals: d.deposals, deposedAt: d.deposedAt}
	}
}

// isDisruptive reports whether the peer last campaigned too soon less than a Backoff ago.
func (a *Arbiter) isDisruptive(p *peer) bool {
	return p.disruption.tooSoonAt != 0 && a.now < p.disruption.tooSoonAt+a.cfg.Backoff && a.mode() != Off
}

// noteReturn records that what a peer says from now on may be old: it was not heard for a while, or
// its messages waited. Campaigns that waited together look as if they came quickly.
func (a *Arbiter) noteReturn(p *peer) { p.disruption.returnedAt = max(a.now, 1) }

// isSolicited reports whether somebody asked a member for a campaign: this member by its
// endorsement (others may have seen it end before the campaign came); the leader; or rafts that
// already follow the campaign, as rows of others say.
func (a *Arbiter) isSolicited(id fabric.MemberID, term uint64) bool {
	return a.endorsement.nominee == id && a.endorsement.attempt != 0 && a.now < a.endorsedAt+2*a.endorsementTimeout() ||
		id == a.transferee() || id == a.successor && a.now < a.successorUntil ||
		a.claim == claim{term, id, claimCampaign}
}

// isUnsolicited reports whether a campaign came too soon after the last one of its member, or is
// over because that member has campaigned for a later term.
func (a *Arbiter) isUnsolicited(id fabric.MemberID, term uint64) bool {
	p := a.peer(id)
	if p == nil || a.mode() == Off {
		return false
	}
	d := &p.disruption
	return (term < d.lastTerm || a.isDisruptive(p) && term > d.acceptedTerm) && !a.isSolicited(id, term)
}

// isRefused reports whether a message is dropped for the term to which it would raise raft. That is
// the case for messages of
//
//   - members that are disruptive, or that raise terms without end;
//   - anybody, at a follower whose leader works: it hears of terms that matter from that leader;
//   - a member that has deposed a working leader not long ago, at a leader that works. Once is
//     allowed, as raft frees a member that is ahead in that way.
func (a *Arbiter) isRefused(m *raftpb.Message) bool {
	if m.GetTerm() <= a.term || !raisesTerm(m) || a.mode() != On {
		return false
	}
	p := a.peer(fabric.MemberID(m.GetFrom()))
	switch {
	case forwarded(m):
		return true // its sender is not certain
	case p == nil || a.isSolicited(p.id, m.GetTerm()):
		return false
	case a.isDisruptive(p):
		return true
	case m.GetTerm() <= a.claim.term:
		return false // other members' rafts have that term
	}
	works := a.claim.kind == claimLead && !a.suspects && a.leaderHealthy()
	if works && a.role == roleFollower {
		return true
	}
	d := &p.disruption
	if a.now >= d.raisedAt+a.cfg.Backoff {
		d.termRaises, d.raisedAt = 0, a.now
	}
	if d.termRaises >= maxRaises {
		return true
	}
	if !works || a.role != roleLeader {
		d.termRaises++
		return false
	}
	switch pause := a.cfg.Backoff << min(max(d.deposals-1, 0), maxDeposals); {
	case d.deposals > 0 && a.now < d.deposedAt+pause:
		return true
	case a.now >= d.deposedAt+2*pause:
		d.deposals = 0
	}
	d.deposals, d.deposedAt = d.deposals+1, a.now
	d.termRaises++
	return false
}

// reportRefused reports that an answer was dropped, once in a Backoff for each peer.
func (a *Arbiter) reportRefused(m *raftpb.Message) {
	p := a.peer(fabric.MemberID(m.GetFrom()))
	if p == nil || p.disruption.refusedAt != 0 && a.now < p.disruption.refusedAt+a.cfg.Backoff {
		return
	}
	p.disruption.refusedAt = a.now
	a.event(Event{Kind: EventRefused, Member: p.id, Term: m.GetTerm()})
}

// raisesTerm reports whether raft adopts the term of a message that is neither a campaign nor a
// leader's. It does so with all that have one, except for grants of pre-votes.
func raisesTerm(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote, raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap, raftpb.MsgTimeoutNow:
		return false
	case raftpb.MsgPreVoteResp:
		return m.GetReject()
	}
	return true
}
