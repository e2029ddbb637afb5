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

// handOver asks for a transfer of leadership, once, if this member was elected although it cannot apply. That
// happens if it alone had the longest log. Its first entry brings the other logs up to date.
type handOver struct {
	facts

	// transferTerm is the term for which a leader last told this member to campaign.
	transferTerm uint64

	ledTerm  uint64        // the latest term in which this member has led
	ledSince time.Duration // when it began to lead that term
	// wanted is set if the member has been stalled ever since then, and the caller has not yet found a
	// successor.
	wanted bool
}

// noteTransfer records a MsgTimeoutNow from a peer.
func (h *handOver) noteTransfer(m *raftpb.Message) {
	h.transferTerm = m.GetTerm() + 1
}

// update asks the caller for the transfer while it is due.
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
	if h.wanted && h.now >= h.ledSince+h.cfg.StallAfter/handOverShare {
		h.output.HandOver = term
	}
}

// HandedOver records that the caller has acted on Output.HandOver.
func (a *Arbiter) HandedOver() { a.handOver.wanted = false }
