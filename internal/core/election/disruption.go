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
// timer, and its claims make every arbiter wait for it to win.
//
// Raft waits for an election timeout between two campaigns, and an arbiter starts one only with the
// endorsements of a majority. A member that campaigns sooner without them is therefore
// disruptive. The arbiter drops its campaigns, and its responses that carry a higher term, until it
// has stopped for one Backoff. Slower disruptions are limited in budget.go.

const (
	// A member is disruptive if it campaigns maxCampaigns times within campaignWindow ×
	// Config.Backoff, however the campaigns are spaced. Raft's randomized election timeout lasts at
	// least one Backoff and 1.5 on average, and the window leaves a margin for clock skew.
	maxCampaigns   = 5
	campaignWindow = 3.9
	// After a member's higher term has deposed a healthy leader, it may not do so again for a pause
	// that doubles each time, even if it is not charged. maxDeposals bounds the number of doublings.
	maxDeposals = 4
	// maxRaises bounds how often per Config.Backoff a peer's responses may raise the local raft's
	// term above the highest term that any member has announced.
	maxRaises = 8
)

// A disruptionGuard limits how often each peer may campaign or raise raft's term. Its state is in
// the field disruption of each peer.
type disruptionGuard struct {
	facts
	detector *detector
	endorser *endorser
	budget   *budget

	implausibleAt time.Duration // when EventRefusedTerm was last emitted, or 0
}

// disruption is the recent history of a peer's campaigns.
type disruption struct {
	lastTerm uint64 // term of the newest campaign seen in a vote request or in the peer's row
	// campaigns holds the times of the peer's latest campaigns that neither an endorsement
	// nor a leadership transfer justified, newest first. It is cleared when the peer becomes leader
	// and after a local stall.
	campaigns    [maxCampaigns - 1]time.Duration
	acceptedTerm uint64        // term of the newest campaign that stayed within the rate limit
	tooSoonAt    time.Duration // when a campaign last exceeded the rate limit, or 0
	restartedAt  time.Duration // when the peer last restarted
	returnedAt   time.Duration // when the peer last resumed after a silence
	endorsedAt   time.Duration // when another peer's row last endorsed it, or 0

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

// noteCampaign records a peer's campaign, as seen in its row or in a vote request.
func (g *disruptionGuard) noteCampaign(p *peer, term uint64) {
	d := &p.disruption
	if term <= d.lastTerm || term <= g.raft.term || g.raft.isTooFar(term) {
		return
	}
	d.lastTerm = term

	// A campaign is exempt from the rate limit if it is justified, or if its start time is unknown.
	endorsed := g.within(g.cfg.ElectionTimeout, d.endorsedAt)
	mayBeOld := g.within(g.cfg.Beat, d.returnedAt)
	if g.mode == Off || g.isSolicited(p.id, term) || endorsed || mayBeOld {
		d.acceptedTerm = term
		return
	}

	window := time.Duration(campaignWindow * float64(g.cfg.Backoff))
	oldest := d.campaigns[len(d.campaigns)-1]
	tooSoon := g.within(g.cfg.Backoff/2, d.campaigns[0]) || g.within(window, oldest)

	// A refused campaign counts too, so the peer stays disruptive until it pauses.
	copy(d.campaigns[1:], d.campaigns[:])
	d.campaigns[0] = g.now
	if !tooSoon {
		d.acceptedTerm = term
		return
	}

	// Otherwise the voters that this member does not hear may have endorsed the peer.
	if g.budget.hearsMajorityWithout(p) {
		g.reportDisruptive(p, ReasonCampaigns)
	}
	d.tooSoonAt = g.now
}

// noteEndorsement records a new endorsement by which the voter p asks another peer to campaign. It must be
// called before p.next replaces p.row.
func (g *disruptionGuard) noteEndorsement(p *peer) {
	if p.next.endorsement == p.row.endorsement || !g.roster.isVoter(p.id) {
		return
	}
	if nominee := g.roster.peer(p.next.endorsement.nominee); nominee != nil && nominee != p {
		nominee.disruption.endorsedAt = g.now
	}
}

// noteRestart records that a peer has restarted. The new incarnation has a new election timer, so
// the campaign history is reset, at most once per Backoff.
func (g *disruptionGuard) noteRestart(p *peer) {
	d := &p.disruption
	if g.within(g.cfg.Backoff, d.restartedAt) {
		return
	}

	// The limits remain, or a peer could shed them by announcing a restart.
	*d = disruption{
		restartedAt: g.now,
		returnedAt:  d.returnedAt,
		tooSoonAt:   d.tooSoonAt,
		deposals:    d.deposals,
		deposedAt:   d.deposedAt,
	}
}

// noteReturn records that the peer's next messages may be old, because the peer was silent for a
// while or its messages were queued. Campaigns that were queued together would otherwise seem to
// follow each other too quickly.
func (g *disruptionGuard) noteReturn(p *peer) {
	p.disruption.returnedAt = max(g.now, 1) // 0 means never.
}

// notePending records that the peer's messages are waiting for the local raft. That counts as a
// return at most once per Backoff, because the peer may be causing the wait deliberately.
func (g *disruptionGuard) notePending(p *peer) {
	if g.now >= p.disruption.returnedAt+g.cfg.Backoff {
		g.noteReturn(p)
	}
}

// discountStall treats all peers as returning now, when a local stall has ended.
func (g *disruptionGuard) discountStall(now time.Duration) {
	for _, p := range g.roster.peers {
		clear(p.disruption.campaigns[:])
		p.disruption.returnedAt = max(now, 1)
	}
}

// claimAdopted forgives the campaigns of a peer that has become the leader.
func (g *disruptionGuard) claimAdopted(c claim) {
	if p := g.roster.peer(c.member); p != nil && c.kind == claimLead {
		clear(p.disruption.campaigns[:])
		p.disruption.tooSoonAt = 0
	}
}

// isDisruptive reports whether the peer has exceeded the limit on its campaign rate within the last
// Config.Backoff, so that its higher terms are kept from raft.
//
// Unlike the budget, the rate limit applies even if the cluster needs the peer. Each of its campaigns
// would reset raft's timers, so that no leader could be elected at all.
func (g *disruptionGuard) isDisruptive(p *peer) bool {
	return g.mode != Off && g.within(g.cfg.Backoff, p.disruption.tooSoonAt)
}

// isSolicited reports whether a member's campaign is justified by this member's endorsement or by a
// leadership transfer, or has already become the claim.
func (g *disruptionGuard) isSolicited(id fabric.MemberID, term uint64) bool {
	return g.endorser.recentlyEndorsed(id) || g.leader.isSuccessor(id) || g.leader.claim == campaignClaim(term, id)
}

// isUnsolicited reports whether a campaign should be kept from raft as disruptive. That is so if
// nothing justifies the campaign (see isSolicited) and it came too soon after the same member's previous
// campaign, has been superseded by that member's campaign for a later term, or is an uninvited one by a
// leader that should give way.
func (g *disruptionGuard) isUnsolicited(id fabric.MemberID, term uint64) bool {
	p := g.roster.peer(id)
	if p == nil || g.mode == Off {
		return false
	}

	superseded := term < p.disruption.lastTerm
	tooSoon := term > p.disruption.acceptedTerm
	refused := g.isDisruptive(p) && tooSoon
	succeedsItself := g.budget.shouldGiveWay(p) && !g.leader.invited
	return (superseded || refused || succeedsItself) && !g.isSolicited(id, term)
}

// trustsClaim reports whether the claim in the row of p may be adopted. It emits EventRefusedTerm
// for an implausible term.
func (g *disruptionGuard) trustsClaim(p *peer) bool {
	c := p.row.claim
	switch {
	case g.mode == Off || !p.row.is(flagObserves|flagActs) || !g.roster.isVoter(p.id):
		return false
	case g.raft.term == 0:
		// Without its own raft's term, this member cannot tell whether the claim is plausible.
		return false
	case g.raft.isTooFar(c.term):
		g.reportImplausible(p.id, c.term)
		return false
	case c.kind == claimCampaign && c.member == p.id && g.isUnsolicited(p.id, c.term):
		return false
	case c.isLeader(p.id) && g.budget.doubtsVictory(p.id, c.term):
		return false
	}

	// While the leader is healthy, a claim must come from the leader or name the target of its
	// transfer. Any other campaign must first reach a raft node, whose member then reports the new
	// term.
	namesTransferee := c.member != 0 && c.member == g.leader.transferee()
	if p.id == g.leader.claim.member || namesTransferee {
		return true
	}

	// A member that has ended one term must not end the next while that is still being won.
	interrupts := c.term > g.leader.claim.term && !g.detector.suspects && g.budget.distrusts(p)
	return !interrupts && !g.detector.leaderHealthy()
}

// admitTerm reports whether the term of m may reach raft. If it may, and if it is higher than any
// known term, it counts towards the sender's limits. Campaigns and the messages of leaders are left
// to the filter.
func (g *disruptionGuard) admitTerm(m *raftpb.Message) bool {
	if m.GetTerm() <= g.raft.term || !raisesTerm(m) || g.mode != On {
		return true
	}

	p := g.roster.peer(fabric.MemberID(m.GetFrom()))
	switch {
	case forwarded(m):
		// The sender of a forwarded message cannot be verified.
		return false
	case p == nil || g.isSolicited(p.id, m.GetTerm()):
		return true
	case g.isDisruptive(p):
		return false
	case m.GetTerm() <= g.leader.claim.term:
		// Other members have already reached this term.
		return true
	}

	// The follower of a healthy leader learns of relevant terms from that leader.
	protected := g.budget.protectsLeaderFrom(p)
	leaderWorks := protected || (g.detector.trustsLeader() && g.detector.leaderHealthy())
	if leaderWorks && g.raft.role == roleFollower {
		return false
	}

	if protected && g.budget.mustWait(p) && !g.budget.isExcused(p) {
		g.reportIfExhausted(p)
		return false
	}
	if g.budget.isChargeable(m) {
		return true // The filter holds the message, and charges its sender.
	}

	d := &p.disruption
	if g.now >= d.raisedAt+g.cfg.Backoff {
		d.termRaises = 0
		d.raisedAt = g.now
	}
	if d.termRaises >= maxRaises {
		return false
	}

	// The message would depose a healthy leader. The first time is allowed, because that is how raft
	// reintegrates a member whose term is ahead.
	if leaderWorks && g.raft.role == roleLeader {
		pause := g.cfg.Backoff << min(max(d.deposals-1, 0), maxDeposals)
		if d.deposals > 0 && g.now < d.deposedAt+pause {
			return false
		}

		if g.now >= d.deposedAt+2*pause {
			d.deposals = 0
		}
		d.deposals++
		d.deposedAt = g.now
	}

	d.termRaises++
	return true
}

// reportImplausible emits EventRefusedTerm, at most once per Config.Backoff.
func (g *disruptionGuard) reportImplausible(from fabric.MemberID, term uint64) {
	if !g.within(g.cfg.Backoff, g.implausibleAt) {
		g.implausibleAt = g.now
		g.event(Event{Kind: EventRefusedTerm, Member: from, Term: term})
	}
}

// reportRefused emits EventRefused for a dropped response, at most once per Config.Backoff for each
// peer.
func (g *disruptionGuard) reportRefused(m *raftpb.Message) {
	p := g.roster.peer(fabric.MemberID(m.GetFrom()))
	if p == nil || g.within(g.cfg.Backoff, p.disruption.refusedAt) {
		return
	}

	p.disruption.refusedAt = g.now
	g.event(Event{Kind: EventRefused, Member: p.id, Term: m.GetTerm()})
}
