package election

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// This file keeps leadership away from a member that cannot apply entries, for example because it
// defragments its database. Such a member replicates and votes as usual. As the leader, it could do
// nothing that depends on its state machine: etcd would renew no lease. See "Members that cannot
// apply" in docs/design/elections.md.

// A new leader that cannot apply transfers leadership between Config.StallAfter / handOverShare and
// Config.StallAfter × handOverTimeouts after its election.
const (
	handOverShare    = 4
	handOverTimeouts = 2
)

// handOver transfers leadership, once, if this member was elected although it cannot apply. That
// happens if it alone had the longest log. Its first entry brings the other logs up to date.
type handOver struct {
	facts
	abstention *abstention

	// transferTerm is the term for which a leader last told this member to campaign.
	transferTerm uint64

	ledTerm  uint64        // the latest term in which this member has led
	ledSince time.Duration // when it began to lead that term
	// wanted is set if the member has been stalled ever since then, and has not yet asked raft for a
	// transfer.
	wanted bool
}

// noteTransfer records a MsgTimeoutNow from a peer.
func (h *handOver) noteTransfer(m *raftpb.Message) {
	h.transferTerm = m.GetTerm() + 1
}

// update asks raft for the transfer when it is due and a peer can take over.
func (h *handOver) update() {
	term := h.raft.term
	leads := h.raft.role == roleLeader && h.leader.claim == leaderClaim(term, h.cfg.Self)
	if !leads || h.mode != On {
		return
	}

	// A leader stays if it stalls only after its election, or if leadership was transferred to it. The
	// cause may be load, which would follow the leadership from member to member.
	if h.ledTerm != term {
		h.ledTerm = term
		h.ledSince = h.now
		h.wanted = term != h.transferTerm
	}
	if !h.raft.health.CannotApply || h.now > h.ledSince+handOverTimeouts*h.cfg.StallAfter {
		h.wanted = false
	}
	if !h.wanted || h.now < h.ledSince+h.cfg.StallAfter/handOverShare {
		return
	}

	var successor *peer
	for _, p := range h.roster.peers {
		if h.canTakeOver(p) && (successor == nil || h.isBetterSuccessor(p, successor)) {
			successor = p
		}
	}
	if successor == nil {
		return
	}

	h.wanted = false
	h.output.Inject = &raftpb.Message{
		Type: raftpb.MsgTransferLeader.Enum(),
		From: new(uint64(successor.id)), // Raft takes the successor from this field.
		To:   new(uint64(h.cfg.Self)),
		Term: new(term), // Raft ignores the request in a later term, instead of forwarding it.
	}
}

// isBetterSuccessor prefers the longer log, and then the better rank. There is only one attempt,
// and a peer that is behind may have just stopped.
func (h *handOver) isBetterSuccessor(p, o *peer) bool {
	if p.row.lower == o.row.lower {
		return h.rank(p.id).Compare(h.rank(o.id)) < 0
	}
	return o.row.lower.less(p.row.lower)
}

// canTakeOver reports whether a peer is a healthy voter that has stored an entry of this leader's term.
func (h *handOver) canTakeOver(p *peer) bool {
	if !h.roster.isVoter(p.id) || !h.abstention.canEndorse(p.id) {
		return false
	}
	return !p.row.is(flagApplyStalled) && p.row.lower.term == h.raft.term
}
