package election

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// This file limits how often a member can end the term of a healthy leader.
//
// The filter keeps other members' campaigns, orders and claims to lead from that leader and its followers.
// One way has to stay open, because raft cannot lower its term: a member that is ahead rejoins by answering
// the leader, which then steps down. The leader holds such a response for an election timeout, to see whether
// it has been replaced anyway. If not, it charges the sender, and names it in its row so that its successor
// knows the charge too. After each charge, the member must wait longer for the next.
//
// With pre-vote, a correct member gets ahead only if others invite it to campaign, and that is not charged.
//
// See "Members that keep causing elections" in docs/design/elections.md.

const (
	// allowance is the number of charges that a member can have without being reported. It waits only one
	// Config.Backoff between those.
	allowance = 2
	// The charge that exhausts the allowance is followed by firstWait, and each further one by waitFactor
	// times the previous wait, up to maxWait.
	firstWait  = 15 * time.Second
	waitFactor = 4
	maxWait    = 4 * time.Minute
	// Charges are forgotten if no other follows for chargeMemory after the end of the wait.
	chargeMemory = 10 * time.Minute
)

// A budget keeps the account of each peer, and decides whether the peer may end the leader's term.
type budget struct {
	facts
	detector *detector

	// endedBy is the member that was charged for ending the last leader's term, or 0.
	endedBy fabric.MemberID

	// workedAt is when the cluster was last seen to work, and commit is the local raft's commit index
	// at that time.
	workedAt time.Duration
	commit   uint64
}

// An account counts the terms that one peer has ended. It survives that peer's restart.
type account struct {
	charges int
	wait    time.Duration // length of the wait after the latest charge
	until   time.Duration // when that wait ends
}

// charges returns the number of the peer's charges that are not forgotten yet.
func (b *budget) charges(p *peer) int {
	if b.now >= p.account.until+chargeMemory {
		return 0
	}
	return p.account.charges
}

// mustWait reports whether it is too early for the peer to end another term.
func (b *budget) mustWait(p *peer) bool {
	return b.now < p.account.until
}

// charge records that the peer has ended the last leader's term.
func (b *budget) charge(p *peer) {
	charges := b.charges(p) + 1
	wait := b.cfg.Backoff
	switch {
	case charges == allowance:
		wait = firstWait
	case charges > allowance:
		wait = min(p.account.wait*waitFactor, maxWait)
	}

	p.account = account{charges: charges, wait: wait, until: b.now + wait}
	b.endedBy = p.id
	b.event(Event{Kind: EventCharged, Member: p.id, Term: b.leader.lastLeaderTerm, Took: wait})
}

// noteRow copies a charge from the row of the last leader, at most once for its term.
func (b *budget) noteRow(p *peer) {
	steppedDown := p.id == b.leader.lastLeader && p.row.claim.term > b.leader.lastLeaderTerm
	if !steppedDown || b.endedBy != 0 {
		return
	}
	if charged := b.roster.peer(p.row.endedBy); charged != nil {
		b.charge(charged)
	}
}

// appliesTo reports whether the rules of this file hold for p, which may be nil. Without pre-vote, mere
// isolation puts a correct member ahead.
func (b *budget) appliesTo(p *peer) bool {
	if p == nil || b.mode != On || !b.cfg.PreVote {
		return false
	}
	hasPreVote := p.announces(flagPreVote) || b.cfg.Uniform
	return hasPreVote && b.hearsMajorityWithout(p)
}

// hearsMajorityWithout reports whether this member hears a majority that does not include p.
func (b *budget) hearsMajorityWithout(p *peer) bool {
	return b.roster.majority(func(id fabric.MemberID) bool {
		return id != p.id && b.roster.hears(id)
	})
}

// distrusts reports whether p, which may be nil, has recently ended a term and is not needed for a majority.
func (b *budget) distrusts(p *peer) bool {
	return b.appliesTo(p) && b.charges(p) > 0
}

// shouldGiveWay reports whether p should not succeed itself. Nothing can keep a leader from ending its own
// term, so it could otherwise cause any number of elections.
func (b *budget) shouldGiveWay(p *peer) bool {
	return p.id == b.leader.lastLeader && b.distrusts(p)
}

// protectsLeaderFrom reports whether there is a leader that works without p, which may be nil.
func (b *budget) protectsLeaderFrom(p *peer) bool {
	if !b.detector.trustsLeader() || !b.appliesTo(p) || b.clusterIsStuck() {
		return false
	}

	// A member that is still ahead answers a new leader before the rows show that leader to be healthy.
	isNew := b.now < b.leader.adoptedAt+b.cfg.ElectionTimeout
	return b.detector.leaderHealthy() || (isNew && b.distrusts(p))
}

// isChargeable reports whether m is a response that would end this member's term at its sender's expense.
func (b *budget) isChargeable(m *raftpb.Message) bool {
	if m.GetTerm() <= b.leader.claim.term || !raisesTerm(m) || b.raft.role != roleLeader {
		return false
	}
	p := b.roster.peer(fabric.MemberID(m.GetFrom()))
	return b.protectsLeaderFrom(p) && !b.isExcused(p)
}

// isExcused reports whether a voter other than p has invited a campaign against the present leader. It does
// not matter whose campaign that was, because p may be ahead for having voted in it.
func (b *budget) isExcused(p *peer) bool {
	return b.leader.invited || slices.ContainsFunc(b.roster.peers, func(witness *peer) bool {
		isOtherVoter := witness != p && b.roster.isVoter(witness.id)
		return isOtherVoter && witness.holds(b.leader.claim) && witness.row.is(flagInvited)
	})
}

// doubtsVictory reports whether the word of member id is not enough to show that it has won the given term.
// If it has won, the rows of its voters will say so.
func (b *budget) doubtsVictory(id fabric.MemberID, term uint64) bool {
	if term <= b.leader.lastLeaderTerm || term < b.raft.term || b.raft.vote == campaignClaim(term, id) {
		return false
	}

	p := b.roster.peer(id)
	isExpected := id == b.leader.claim.member || b.leader.isSuccessor(id)
	needsWitness := b.distrusts(p) || (b.protectsLeaderFrom(p) && !isExpected)
	return needsWitness && b.majorityIsUnawareOf(leaderClaim(term, id))
}

// majorityIsUnawareOf reports whether a majority, not counting the claimant, shows claims other than c. Every
// majority includes a voter of a real winner, so that ends even if this member cannot adopt that voter's claim.
func (b *budget) majorityIsUnawareOf(c claim) bool {
	return b.roster.majorityWithSelf(func(p *peer) bool {
		showsClaims := p.hasLiveRow() && p.row.is(flagActs|flagObserves)
		return p.id != c.member && showsClaims && !p.holds(c)
	})
}

// claimAdopted gives a new leader time to commit.
func (b *budget) claimAdopted(c claim) {
	if c.kind == claimLead {
		b.workedAt = b.now
		b.endedBy = 0
	}
}

// update notes whether the cluster works: a majority follows the leader and, if this member is that
// leader, its entries are being committed.
func (b *budget) update() {
	uncommitted := b.raft.role == roleLeader && b.raft.position.lower.index > b.raft.commit
	waiting := uncommitted && b.raft.commit == b.commit
	if b.detector.leaderHealthy() && !waiting {
		b.workedAt = b.now
		b.commit = b.raft.commit
	}
}

// clusterWorks reports whether the latest update has found the cluster working.
func (b *budget) clusterWorks() bool {
	return b.workedAt == b.now
}

// clusterIsStuck reports whether the cluster has not worked for a whole Config.Backoff. Members that
// are heard may still be unable to vote or to store entries, and only this outcome shows that.
func (b *budget) clusterIsStuck() bool {
	return b.now >= b.workedAt+b.cfg.Backoff
}
