package election

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// A pledge records that the local raft has voted, or may have voted, for a candidate. This member
// endorses nobody until that campaign succeeds or fails.
type pledge struct {
	*env
	roster *roster
	raft   *localRaft

	to    fabric.MemberID // the candidate, or 0
	until time.Duration
}

func (p *pledge) give(to fabric.MemberID) {
	p.to = to
	p.until = p.now + p.cfg.AttemptTimeout
}

func (p *pledge) release() {
	p.to = 0
}

// current reports whether there is a pledge that has not expired.
func (p *pledge) current() bool {
	return p.to != 0 && p.now < p.until
}

// isTo reports whether there is a current pledge to id.
func (p *pledge) isTo(id fabric.MemberID) bool {
	return p.to == id && p.now < p.until
}

// binds reports whether the pledge keeps this member from endorsing.
func (p *pledge) binds() bool {
	if !p.current() {
		return false
	}

	// The pledge ends early if the candidate has failed, unless raft has not yet answered its vote
	// request. That request may still raise raft's term, after which no candidate for an older term
	// can get this member's vote.
	unanswered := p.raft.lastCampaign.term > p.raft.term
	return unanswered || p.roster.hears(p.to)
}

// preVoteDelivered records that raft has received a pre-vote, which it may grant.
func (p *pledge) preVoteDelivered(from fabric.MemberID) {
	candidate := p.roster.peer(from)
	if candidate == nil || p.isTooSoon(candidate.preVote.pledgedAt) {
		return
	}

	candidate.preVote.pledgedAt = p.now
	candidate.preVote.grantOwed = true
	p.give(from)
}

// responseSent records raft's response to a request for a vote or pre-vote.
func (p *pledge) responseSent(m *raftpb.Message) {
	to := fabric.MemberID(m.GetTo())
	if m.GetReject() {
		if p.to == to {
			p.release()
		}
		return
	}

	if candidate := p.roster.peer(to); candidate != nil {
		// Raft grants any number of pre-votes. Only one that led to a pledge renews it, or a peer
		// could keep this member pledged forever.
		if m.GetType() == raftpb.MsgPreVoteResp && !candidate.preVote.grantOwed {
			return
		}
		candidate.preVote.grantOwed = false
	}
	p.give(to)
}
