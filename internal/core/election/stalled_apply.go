package election

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// This file keeps leadership away from a member that cannot apply entries, for example because it
// defragments its database. Such a member replicates and votes as usual. As the leader, it could do
// nothing that depends on its state machine: etcd would renew no lease. See "Members that cannot
// apply" in docs/decisions/0003-elections.md.

// A new leader that cannot apply transfers leadership between Config.StallAfter / handOverShare and
// Config.StallAfter × handOverTimeouts after its election.
const (
	handOverShare    = 4
	handOverTimeouts = 2
)

// applyState is what an arbiter knows about its member's ability to apply entries.
type applyState struct {
	stalled bool

	// transferTerm is the term for which a leader last told this member to campaign.
	transferTerm uint64

	ledTerm  uint64        // the latest term in which this member has led
	ledSince time.Duration // when it began to lead that term
	// mustHandOver is set if the member has been stalled ever since then, and has not yet asked raft
	// for a transfer.
	mustHandOver bool
}

// SetApplyStalled records whether this member is unable to apply committed entries. The peers learn
// of a change with the next call of Advance.
func (a *Arbiter) SetApplyStalled(stalled bool) {
	a.apply.stalled = stalled
}

// leaderMayReturn reports whether the suspected leader may still be alive, and raft by itself would
// still wait for it.
func (a *Arbiter) leaderMayReturn() bool {
	leader := a.peer(a.claim.member)
	if a.claim.kind != claimLead || leader == nil || leader.Down {
		return false
	}

	resigned := leader.seen && leader.row.claim == a.claim && leader.row.is(flagSuspects)
	raftTimedOut := a.own.raftTimedOutAt > leader.progressAt
	return !resigned && !raftTimedOut
}

// handOverIfStalled transfers leadership, once, if this member was elected although it cannot apply.
// That happens if it alone had the longest log. Its first entry brings the other logs up to date.
//
// A leader stays if it stalls only after its election, or if leadership was transferred to it. The
// cause may be load, which would follow the leadership from member to member.
func (a *Arbiter) handOverIfStalled() {
	leads := a.role == roleLeader && a.claim == claim{term: a.term, member: a.cfg.Self, kind: claimLead}
	if !leads || a.mode() != On {
		return
	}

	s := &a.apply
	if s.ledTerm != a.term {
		s.ledTerm = a.term
		s.ledSince = a.now
		s.mustHandOver = a.term != s.transferTerm
	}
	if !s.stalled || a.now > s.ledSince+handOverTimeouts*a.cfg.StallAfter {
		s.mustHandOver = false
	}
	if !s.mustHandOver || a.now < s.ledSince+a.cfg.StallAfter/handOverShare {
		return
	}

	var successor *peer
	for _, p := range a.peers {
		if a.canTakeOver(p) && (successor == nil || successor.row.lower.less(p.row.lower)) {
			successor = p
		}
	}
	if successor == nil {
		return
	}

	s.mustHandOver = false
	a.output.Inject = &raftpb.Message{
		Type: raftpb.MsgTransferLeader.Enum(),
		From: new(uint64(successor.id)), // Raft takes the successor from this field.
		To:   new(uint64(a.cfg.Self)),
		Term: new(a.term), // Raft ignores the request in a later term, instead of forwarding it.
	}
}

// canTakeOver reports whether a peer is a healthy voter that has stored an entry of this leader's term.
func (a *Arbiter) canTakeOver(p *peer) bool {
	if !a.isVoter(p.id) || !a.canEndorse(p.id) {
		return false
	}
	return !p.row.is(flagApplyStalled) && p.row.lower.term == a.term
}
