package election

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// This file protects a cluster from a disruptive member: one whose raft campaigns repeatedly,
// regardless of the leader's lease, so that its term is always the highest. Holding back its vote
// requests while the leader is healthy is not enough. The member responds to the leader with its
// higher term, which makes the leader step down. Its vote requests then reset every raft's election
// timer, and its announced candidacies make every arbiter wait for it to win.
//
// Raft waits for an election timeout between two campaigns, and an arbiter starts one only with the
// declared support of a majority. A member that campaigns sooner without such support is therefore
// disruptive. The arbiter drops its campaigns, and its responses that carry a higher term, until it
// has stopped for one Backoff.

const (
	// A member is disruptive if it campaigns maxCampaigns times within campaignWindow ×
	// Config.Backoff, however the campaigns are spaced. Raft's randomized election timeout lasts at
	// least one Backoff and 1.5 on average, and the window leaves a margin for clock skew.
	maxCampaigns   = 5
	campaignWindow = 3.9
	// After a member's higher term has deposed a healthy leader, it may not do so again for a pause
	// that doubles each time. maxDeposals bounds the number of doublings.
	maxDeposals = 4
	// maxRaises bounds how often per Config.Backoff a peer's responses may raise the local raft's
	// term above the highest term that any member has announced.
	maxRaises = 8
)

// disruption is the recent history of a peer's campaigns.
type disruption struct {
	lastTerm uint64 // term of the newest campaign seen in a vote request or in the peer's published state
	// campaigns holds the times of the peer's latest campaigns that neither this member's support
	// nor a leadership transfer justified, newest first. It is cleared when the peer becomes leader
	// and after a local stall.
	campaigns    [maxCampaigns - 1]time.Duration
	acceptedTerm uint64        // term of the newest campaign that stayed within the rate limit
	tooSoonAt    time.Duration // when a campaign last exceeded the rate limit, or 0
	restartedAt  time.Duration // when the peer last restarted
	returnedAt   time.Duration // when the peer last resumed after a silence
	// deposals counts how often the peer's term has deposed a healthy leader without a long pause
	// in between, most recently at deposedAt.
	deposals  int
	deposedAt time.Duration
	// termRaises counts how often the peer's responses have raised the local raft's term since
	// raisedAt.
	termRaises int
	raisedAt   time.Duration
	refusedAt  time.Duration // when a dropped response was last reported, or 0
}

// noteCampaign records a peer's campaign, as seen in its published state or in a vote request.
func (a *Arbiter) noteCampaign(p *peer, term uint64) {
	d := &p.disruption
	if term <= d.lastTerm || term <= a.term || a.term != 0 && term > a.term+MaxTermLift {
		return
	}
	oldest := d.campaigns[len(d.campaigns)-1]
	d.lastTerm = term
	if a.mode() == Off || a.isSolicited(p.id, term) || d.returnedAt != 0 && a.now < d.returnedAt+a.cfg.AttemptTimeout {
		// Exempt this campaign from the rate limit, because it is justified or its start time is
		// unknown.
		d.acceptedTerm = term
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

// noteRestart records that a peer has restarted. The new process has a new election timer, so the
// campaign history is reset, at most once per Backoff.
func (a *Arbiter) noteRestart(p *peer) {
	if d := &p.disruption; d.restartedAt == 0 || a.now >= d.restartedAt+a.cfg.Backoff {
		*d = disruption{restartedAt: a.now, returnedAt: d.returnedAt, tooSoonAt: d.tooSoonAt, deposals: d.deposals, deposedAt: d.deposedAt}
	}
}

// isDisruptive reports whether the peer has exceeded the limit on its campaign rate within the last
// Config.Backoff.
func (a *Arbiter) isDisruptive(p *peer) bool {
	return p.disruption.tooSoonAt != 0 && a.now < p.disruption.tooSoonAt+a.cfg.Backoff && a.mode() != Off
}

// noteReturn records that the peer's next messages may be old, because the peer was silent for a
// while or its messages were queued. Campaigns that were queued together would otherwise seem to
// follow each other too quickly.
func (a *Arbiter) noteReturn(p *peer) { p.disruption.returnedAt = max(a.now, 1) }

// isSolicited reports whether a member's campaign is justified. That is so if this member recently
// declared its support for the candidate, if the leader is transferring leadership to it, or if the
// arbiter already recognizes it as the candidate of that term.
func (a *Arbiter) isSolicited(id fabric.MemberID, term uint64) bool {
	return a.endorsement.nominee == id && a.endorsement.attempt != 0 && a.now < a.endorsedAt+2*a.endorsementTimeout() ||
		id == a.transferee() || id == a.successor && a.now < a.successorUntil ||
		a.claim == claim{term, id, claimCampaign}
}

// isUnsolicited reports whether a campaign should be kept from raft as disruptive. That is so if
// nothing justifies the campaign (see isSolicited) and it either came too soon after the same
// member's previous campaign or has been superseded by that member's campaign for a later term.
func (a *Arbiter) isUnsolicited(id fabric.MemberID, term uint64) bool {
	p := a.peer(id)
	if p == nil || a.mode() == Off {
		return false
	}
	d := &p.disruption
	return (term < d.lastTerm || a.isDisruptive(p) && term > d.acceptedTerm) && !a.isSolicited(id, term)
}

// isRefused reports whether a message must be dropped because it would raise raft's term. This
// applies to messages from
//
//   - members that are disruptive or that keep raising the term;
//   - any member, at a follower of a healthy leader, because the follower learns of relevant terms
//     from that leader;
//   - a member that has recently deposed a healthy leader, at a healthy leader. The first time is
//     allowed, because that is how raft reintegrates a member whose term is ahead.
func (a *Arbiter) isRefused(m *raftpb.Message) bool {
	if m.GetTerm() <= a.term || !raisesTerm(m) || a.mode() != On {
		return false
	}
	p := a.peer(fabric.MemberID(m.GetFrom()))
	switch {
	case forwarded(m):
		return true // The sender of a forwarded message cannot be verified.
	case p == nil || a.isSolicited(p.id, m.GetTerm()):
		return false
	case a.isDisruptive(p):
		return true
	case m.GetTerm() <= a.claim.term:
		return false // Other members have already reached this term.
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

// reportRefused emits EventRefused for a dropped response, at most once per Config.Backoff for each
// peer.
func (a *Arbiter) reportRefused(m *raftpb.Message) {
	p := a.peer(fabric.MemberID(m.GetFrom()))
	if p == nil || p.disruption.refusedAt != 0 && a.now < p.disruption.refusedAt+a.cfg.Backoff {
		return
	}
	p.disruption.refusedAt = a.now
	a.event(Event{Kind: EventRefused, Member: p.id, Term: m.GetTerm()})
}

// raisesTerm reports whether m is a message, other than a campaign or a leader's message, whose
// term raft adopts. Raft adopts the term of all such messages except granted pre-votes.
func raisesTerm(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote, raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap, raftpb.MsgTimeoutNow:
		return false
	case raftpb.MsgPreVoteResp:
		return m.GetReject()
	}
	return true
}
