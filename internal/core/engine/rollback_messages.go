package engine

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/wire"
)

// This file follows raft's messages, and checks the commit index of heartbeats against the local log.

// sent records raft's outgoing messages.
func (r *Rollback) sent(msgs []*raftpb.Message) {
	if !r.enabled {
		return
	}

	for _, m := range msgs {
		switch m.GetType() {
		case raftpb.MsgPreVote, raftpb.MsgPreVoteResp:
			// Pre-votes carry a term that may never begin.
			continue

		case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
			r.leaders.note(m)

		case raftpb.MsgAppResp:
			switch at := ackedIndex(m); {
			case !m.GetReject() && at.after(r.leaders.accepted):
				r.leaders.accepted = at
			case m.GetReject() && at.term == r.leaders.vouched.term && at.index <= r.leaders.vouched.index:
				// Raft lacks an entry that, according to a stock leader, it has acknowledged.
				r.markRolledBack(wire.LogPosition{Term: at.term, LastIndex: r.leaders.vouched.index})
			}
		}
		r.position.Term = max(r.position.Term, m.GetTerm())
	}
}

// incoming records a message on its way to raft. It may lower the commit index of a heartbeat. fatal is
// true if the message would make raft panic.
func (r *Rollback) incoming(m *raftpb.Message) (fatal bool) {
	if !r.enabled || !isFromLeader(m) {
		return false
	}

	r.observeStockLeader(m) // This needs the value of r.leaders.latestTerm from before m.
	r.leaders.note(m)
	if m.GetType() != raftpb.MsgHeartbeat {
		return false
	}

	// If the leader is correct, a commit index beyond the log proves that the disk was rolled back. A
	// leader never sends one above the follower's ack, and committed entries are never truncated.
	current := m.GetTerm() >= max(r.position.Term, r.leaders.latestTerm)
	if current && m.GetCommit() > r.position.LastIndex {
		if r.fatal.term == 0 {
			r.fatal = commitIndex(m)
		}
		return true
	}

	r.limitCommit(m)
	return false
}

// observeStockLeader processes a leader's message if that leader cannot answer the query.
func (r *Rollback) observeStockLeader(m *raftpb.Message) {
	p := r.peers.get(sender(m))
	if p == nil || !lacksDetection(p) || m.GetTerm() < r.position.Term {
		return
	}

	// The leader's first message counts as its answer. If this process has already heard from an
	// earlier leader, the new one must have been elected after the restart.
	if answer := r.query.answers.of(p.id); !answer.given {
		answer.given = true
		electedAfterRestart := r.leaders.latestTerm != 0 && r.leaders.latestTerm < m.GetTerm()
		if !electedAfterRestart {
			r.raiseFence(m.GetTerm())
		}
	}

	// The commit index of a heartbeat shows how much this member had acknowledged.
	if m.GetType() == raftpb.MsgHeartbeat {
		r.leaders.vouched = commitIndex(m)
		if m.GetCommit() > r.position.LastIndex {
			r.markRolledBack(wire.LogPosition{Term: m.GetTerm(), LastIndex: m.GetCommit()})
		}
	}
}

// limitCommit lowers the commit index of a heartbeat to the prefix that this member's log is known
// to share with the leader's. This changes nothing unless the disk was rolled back, because a leader
// never sends a commit index above what the follower has acknowledged.
func (r *Rollback) limitCommit(m *raftpb.Message) {
	// An index beyond the log may be arbitrary, and then says nothing about the entries below it either.
	if m.GetCommit() > r.position.LastIndex {
		m.Commit = new(uint64(0))
		return
	}

	// An index within the log does not make raft panic, but need not be safe. Suppose that
	// the restored log ends with entries 8 and 9 of term 4, which the leader of term 5 had replaced.
	// That leader remembers an ack for its own entry 9, and sends the commit index 9. Raft does not
	// compare logs for a heartbeat, and would apply two entries that were never committed (invariant H4).
	var shared uint64
	if r.position.LastTerm == m.GetTerm() {
		// The last entry is this leader's, so the whole log matches.
		shared = r.position.LastIndex
	}
	if r.leaders.accepted.term == m.GetTerm() {
		shared = max(shared, r.leaders.accepted.index)
	}

	if m.GetCommit() > shared {
		m.Commit = new(shared)
	}
}
