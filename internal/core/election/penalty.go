package election

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// This file penalizes a member that forces campaigns. The rate limit in disruption.go does not stop
// a member that campaigns only once against each leader. Its response deposes that leader, like the
// response of a correct member that returns with a higher term, and it repeats that with the next.
//
// The two differ in how the campaign began. A correct raft forces a campaign, which overrides the
// leader's lease, only when it is told to by MsgTimeoutNow. Each row says up to which term its owner's
// campaigns have such a reason; see localRaft.explainedTerm. A campaign above that term is an offense.
// Every voter sees it and keeps its own record, so a new leader continues where the previous one
// stopped. A record rests only on the offender's own messages and its own row (invariant E5).
//
// See "Members that keep campaigning" in docs/design/elections.md.

const (
	// The first offense earns firstPenalty, and each further one penaltyFactor times the previous penalty,
	// up to maxPenalty.
	firstPenalty  = 15 * time.Second
	penaltyFactor = 4
	maxPenalty    = 4 * time.Minute
	// A record is forgotten if no offense follows for recordMemory after the end of its penalty.
	recordMemory = 10 * time.Minute
)

// A penalizer keeps the record of each peer, and decides whether its penalty is in force.
type penalizer struct {
	facts
	detector   *detector
	abstention *abstention
	endorser   *endorser

	// workedAt is when the cluster was last seen to work, and commit is the local raft's commit index
	// at that time.
	workedAt time.Duration
	commit   uint64
}

// A record holds the offenses of one peer. The zero value is that of a peer without any.
type record struct {
	term     uint64        // term of the peer's latest unexplained campaign
	penalty  time.Duration // length of the latest penalty
	until    time.Duration // when that penalty ends
	reported bool          // an event has announced it
}

// hasRecord reports whether the peer has committed an offense that is not forgotten yet.
func (z *penalizer) hasRecord(p *peer) bool {
	return p.record.term != 0 && z.now < p.record.until+recordMemory
}

// isRequested reports whether this member has endorsed id, or knows of a transfer to it.
func (z *penalizer) isRequested(id fabric.MemberID) bool {
	return z.endorser.recentlyEndorsed(id) || z.leader.isSuccessor(id)
}

// noteVoteRequest judges a forced campaign. The request may have overtaken the row that explains it,
// in which case noteRow will clear the record.
func (z *penalizer) noteVoteRequest(p *peer, m *raftpb.Message) {
	if forced(m) {
		z.judge(p, m.GetTerm())
	}
}

// noteRow clears the record if the peer's row explains its campaign, and judges a campaign that the row
// announces. The vote request may come too late for that, after the response that deposes the leader,
// above all with ordered delivery.
func (z *penalizer) noteRow(p *peer) {
	r := &p.record
	if p.row.explainedTerm >= r.term {
		*r = record{}
	}

	c := p.row.claim
	if c == campaignClaim(c.term, p.id) {
		z.judge(p, c.term)
	}

	// The offense is certain only once a row that is newer than the campaign has failed to explain it.
	if c.term >= r.term && !r.reported && z.isServing(p) {
		r.reported = true
		z.event(Event{Kind: EventDisruptive, Member: p.id, Term: r.term, Took: r.penalty})
	}
}

// judge records an offense if the peer's campaign for the given term is new, and nothing explains it.
// The offense begins the next penalty, unless the peer is still serving one.
func (z *penalizer) judge(p *peer, term uint64) {
	// Without pre-vote, a member that is left out keeps raising its term with a stale log, and would
	// hinder the election in which it is needed.
	if z.mode == Off || !z.cfg.PreVote {
		return
	}

	// A peer without an active arbiter has no way to explain its campaigns.
	r := &p.record
	isExplained := term <= p.row.explainedTerm || z.isRequested(p.id) || !p.announces(flagActs)
	if isExplained || term <= r.term {
		return
	}

	if !z.hasRecord(p) {
		*r = record{}
	}
	if !z.isServing(p) {
		r.penalty = min(max(r.penalty*penaltyFactor, firstPenalty), maxPenalty)
		r.until = z.now + r.penalty
		r.reported = false
	}
	r.term = term
}

// peerRestarted clears the record of a peer, whose operator may have repaired it.
func (z *penalizer) peerRestarted(p *peer) {
	p.record = record{}
}

// claimAdopted gives a new leader time to commit, and clears its record, because a majority has elected it.
func (z *penalizer) claimAdopted(c claim) {
	if c.kind != claimLead {
		return
	}

	z.workedAt = z.now
	if p := z.roster.peer(c.member); p != nil {
		p.record = record{}
	}
}

// isServing reports whether the peer has a penalty that has not ended. A penalty ends early when a
// leader reaches the peer's term, because the peer can then follow without disturbing anybody.
func (z *penalizer) isServing(p *peer) bool {
	return z.now < p.record.until && p.record.term > z.leader.lastLeaderTerm
}

// isPenalized reports whether the peer serves a penalty that is not suspended. All penalties are suspended
// while the cluster needs a member that serves one.
func (z *penalizer) isPenalized(p *peer) bool {
	if !z.isServing(p) || z.clusterIsStuck() {
		return false
	}
	if z.detector.suspects {
		return z.majorityOfOthers(z.abstention.canEndorse)
	}
	return z.majorityOfOthers(z.roster.hears)
}

// majorityOfOthers reports whether f holds for a majority without the members that serve a penalty.
func (z *penalizer) majorityOfOthers(f func(fabric.MemberID) bool) bool {
	return z.roster.majority(func(id fabric.MemberID) bool {
		p := z.roster.peer(id)
		isServing := p != nil && z.isServing(p)
		return !isServing && f(id)
	})
}

// update notes whether the cluster works: a majority follows the leader and, if this member is that
// leader, its entries are being committed.
func (z *penalizer) update() {
	uncommitted := z.raft.role == roleLeader && z.raft.position.lower.index > z.raft.commit
	waiting := uncommitted && z.raft.commit == z.commit
	if z.detector.leaderHealthy() && !waiting {
		z.workedAt = z.now
		z.commit = z.raft.commit
	}
}

// clusterIsStuck reports whether the cluster has not worked for a whole Config.Backoff. Members that
// are heard may still be unable to vote or to store entries, and only this outcome shows that.
func (z *penalizer) clusterIsStuck() bool {
	return z.now >= z.workedAt+z.cfg.Backoff
}
