package engine

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

// This file restricts the raft messages of a member whose disk was, or may have been, rolled back.

// sent records raft's outgoing messages. It returns them, with a transfer of leadership extended by
// toSuccessor.
func (r *Rollback) sent(msgs []*raftpb.Message) []*raftpb.Message {
	if !r.enabled {
		return msgs
	}

	for i, m := range msgs {
		switch m.GetType() {
		case raftpb.MsgPreVote, raftpb.MsgPreVoteResp:
			// Pre-votes carry a term that may never begin.
			continue

		case raftpb.MsgTimeoutNow:
			if r.cfg.Recover {
				msgs = slices.Clone(msgs) // The slice belongs to the caller.
				msgs[i] = r.toSuccessor(m)
			}

		case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
			r.leaders.ownTerm = max(r.leaders.ownTerm, m.GetTerm())
			r.leaders.ownCommit = max(r.leaders.ownCommit, m.GetCommit())
			r.noteLeader(m.GetTerm())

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
	return msgs
}

// withhold returns those of raft's outgoing messages that may be sent.
func (r *Rollback) withhold(msgs []*raftpb.Message) []*raftpb.Message {
	restricted := r.inDoubt() || r.unverified || r.now < r.queryDeadline()
	if !r.enabled || !r.cfg.Recover || !restricted {
		return msgs
	}
	return slices.DeleteFunc(slices.Clone(msgs), func(m *raftpb.Message) bool { return !r.maySend(m) })
}

func (r *Rollback) maySend(m *raftpb.Message) bool {
	p := r.peers.get(addressee(m))
	switch m.GetType() {
	case raftpb.MsgAppResp, raftpb.MsgHeartbeatResp:
		// A rolled-back member responds only to leaders that are known to have been elected after its
		// restart. The leader's own answer does not establish that: m1 may still lead term 5, unaware
		// that this member has since elected m2 in term 6. It is m2's answer that raises the fence term
		// to 6, and so keeps m1 from committing with this member's acks (invariant H2).
		//
		// Other leaders do not even get rejections, because they would ignore those and resend the same
		// append immediately.
		if r.recovering() {
			return p != nil && r.query.answers.of(p.id).given && m.GetTerm() > r.recovery.fenceTerm
		}
		return r.mayAckOrVote(p)

	case raftpb.MsgVote:
		if r.unverified {
			return false
		}
		if r.recovering() {
			return r.mayVote(m) // A candidate votes for itself.
		}
		return r.mayAckOrVote(p)

	case raftpb.MsgVoteResp, raftpb.MsgPreVoteResp:
		// The request has already passed admitVoteRequest.
		return !r.query.open
	}

	// Other messages are neither acks nor votes, so they are safe to send. A pre-vote also lets
	// raft learn the cluster's term.
	return true
}

// mayAckOrVote reports whether this member, whose disk is not known to be rolled back, may send acks
// and votes to p, which is nil if it is unknown.
func (r *Rollback) mayAckOrVote(p *peer) bool {
	// Acks must wait for the query just as votes do. Suppose that this member elected m2 in term 6,
	// helped it to commit entry 8, and was rolled back to term 5. If m1, the leader of term 5, reaches
	// it first, raft accepts a different entry 8, and the ack would let m1 commit that one too.
	if r.query.open {
		return false
	}

	// The query may have ended early without waiting for p, which seemed to be absent.
	return r.now >= r.queryDeadline() || (p != nil && !r.owesAnswer(p))
}

// incoming records a message on its way to raft. fatal is true if it would make raft panic, and
// Config.Recover is not set. With that setting, limitCommit makes such a message harmless.
func (r *Rollback) incoming(m *raftpb.Message) (fatal bool) {
	if !r.enabled || !isFromLeader(m) {
		return false
	}

	r.observeStockLeader(m) // This needs the value of r.leaders.latestTerm from before m.
	r.noteLeader(m.GetTerm())
	if m.GetType() != raftpb.MsgHeartbeat {
		return false
	}

	if r.cfg.Recover {
		if r.recovering() {
			r.seekHandover(m)
		}
		return false
	}

	// If the leader is correct, a commit index beyond the log proves that the disk was rolled back. A
	// leader never sends one above the follower's ack, and committed entries are never truncated.
	current := m.GetTerm() >= max(r.position.Term, r.leaders.latestTerm)
	fatal = current && m.GetCommit() > r.position.LastIndex
	if fatal && r.fatal.term == 0 {
		r.fatal = commitIndex(m)
	}
	return fatal
}

// observeStockLeader processes a leader's message if that leader cannot answer the query.
func (r *Rollback) observeStockLeader(m *raftpb.Message) {
	p := r.peers.get(sender(m))
	if p == nil || !isStock(p) || m.GetTerm() < r.position.Term {
		return
	}

	// The leader's first message counts as its answer. If this process has already heard from an
	// earlier leader, the new one must have been elected after the restart.
	if answer := r.query.answers.of(p.id); !answer.given {
		answer.given = true
		electedAfterRestart := r.leaders.latestTerm != 0 && r.leaders.latestTerm < m.GetTerm()
		if !electedAfterRestart {
			r.recovery.fenceTerm = max(r.recovery.fenceTerm, m.GetTerm())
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

// seekHandover handles a heartbeat during the recovery, in case its sender will not transfer
// leadership of its own accord.
func (r *Rollback) seekHandover(m *raftpb.Message) {
	leader := r.peers.get(sender(m))
	if leader == nil {
		r.askUnknownLeader(m)
		return
	}

	// A leader with Config.Recover transfers by itself, but may have to wait out a cooldown.
	if !isStock(leader) && r.now < r.query.beganAt+2*r.cooldown() {
		return
	}

	term := m.GetTerm()
	blocksRecovery := term >= r.position.Term && term <= r.recovery.fenceTerm
	if blocksRecovery && r.recovery.reportedTerm != term {
		r.recovery.reportedTerm = term
		r.emit(RollbackEvent{Kind: RollbackNoHandover, Member: r.cfg.Self, Other: leader.id})
	}
}

// askUnknownLeader handles a heartbeat from a leader that joined after the state to which this
// member's disk was rolled back. That leader receives no rows from this member and cannot learn of
// the rollback, so this member asks it to transfer leadership to a voter that both know.
func (r *Rollback) askUnknownLeader(m *raftpb.Message) {
	if r.now < r.recovery.transferAt {
		return
	}
	next, _ := r.successor(m.GetTerm())
	if next == 0 {
		return
	}

	r.recovery.transferAt = r.now + r.cooldown()
	ask := &raftpb.Message{Type: raftpb.MsgTransferLeader.Enum(), From: new(uint64(next)), To: m.From, Term: m.Term}
	r.outbox.queue(Action{Frame: &Frame{To: sender(m), By: UnknownPeer, M: ask}})
}

// admit reports whether m, which incoming has seen, may be passed to raft.
func (r *Rollback) admit(m *raftpb.Message) bool {
	if !r.enabled {
		return true
	}
	if m.GetType() == raftpb.MsgHeartbeat {
		r.limitCommit(m)
	}
	if !r.cfg.Recover {
		return true
	}

	switch m.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote:
		return r.admitVoteRequest(m)

	case raftpb.MsgVoteResp:
		if m.GetReject() {
			return true
		}
		// Accept a vote only if this member may request it. Suppose that it campaigned for term 6 with
		// a complete log, and was rolled back to term 5. Raft campaigns for term 6 again, even though its
		// requests are withheld. A delayed vote for the first campaign would now make it the leader,
		// without the entries for which it got that vote.
		return r.maySend(&raftpb.Message{
			Type:    raftpb.MsgVote.Enum(),
			From:    m.To,
			To:      m.From,
			Term:    m.Term,
			LogTerm: new(r.position.LastTerm),
			Index:   new(r.position.LastIndex),
		})

	case raftpb.MsgTimeoutNow:
		current := r.acceptHandover(m)
		return current && r.isTrusted() && !r.unverified
	}
	return true
}

// limitCommit lowers the commit index of a heartbeat to the prefix that this member's log is known
// to share with the leader's. This changes nothing unless the disk was rolled back, because a leader
// never sends a commit index above what the follower has acknowledged.
func (r *Rollback) limitCommit(m *raftpb.Message) {
	// An index beyond the log may be arbitrary, and then says nothing about the entries below it either.
	// It is believed only if a rollback explains it. A stock leader's heartbeat cannot be its own witness.
	if m.GetCommit() > r.position.LastIndex {
		leader := r.peers.get(sender(m))
		if !r.recovery.needed || (leader != nil && isStock(leader)) {
			m.Commit = new(uint64(0))
			return
		}
	}

	// Limiting the index to the end of the log would avoid raft's panic, but is not safe. Suppose that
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

// admitVoteRequest reports whether a vote or pre-vote request may be passed to raft, which might
// grant it.
func (r *Rollback) admitVoteRequest(m *raftpb.Message) bool {
	p := r.peers.get(sender(m))
	if !r.recovering() {
		return r.mayAckOrVote(p)
	}
	if m.GetTerm() > r.recovery.fenceTerm {
		return r.mayVote(m)
	}

	// This member may already have voted in terms up to fenceTerm. Reject a pre-vote with that term,
	// so that the candidate advances past it.
	if m.GetType() == raftpb.MsgPreVote && p != nil {
		r.sendResponse(p, &raftpb.Message{
			Type:   raftpb.MsgPreVoteResp.Enum(),
			From:   m.To,
			To:     m.From,
			Term:   new(r.recovery.fenceTerm),
			Reject: new(true),
		})
	}
	return false
}

// mayVote reports whether a rolled-back member may vote for the candidate of m, which may be the
// member itself. That is safe if all other voters have answered and the candidate's log is at least
// as up to date as theirs. Without this exception a cluster of two would never elect a leader
// again. If only answers are missing, mayVote emits RollbackWaiting.
func (r *Rollback) mayVote(m *raftpb.Message) bool {
	voters := r.otherVoters()
	if m.GetTerm() <= r.recovery.fenceTerm || voters == nil {
		return false
	}

	var missing []fabric.MemberID
	candidate := wire.LogPosition{LastTerm: m.GetLogTerm(), LastIndex: m.GetIndex()}
	for _, id := range voters {
		p := r.peers.get(id)
		if p == nil {
			missing = append(missing, id)
			continue
		}

		switch answer := r.query.answers.of(id); {
		case isStock(p) && id == sender(m):
			// The candidate cannot answer the query, but its vote request shows its log position.
		case isStock(p) || !answer.given:
			missing = append(missing, id)
		case r.epoch != 0 && answer.epoch > r.epoch:
			// The peer has a newer configuration, so the list of voters may be incomplete.
			return false
		case candidate.Before(answer.position):
			// The peer may have entries that were committed with this member's lost acks.
			return false
		}
	}

	// Report only after the others have had time to elect a leader without this member.
	if len(missing) > 0 && r.now >= max(r.recovery.reportWaitAt, r.query.beganAt+2*r.cfg.ElectionTimeout) {
		r.recovery.reportWaitAt = r.now + r.cooldown()
		r.emit(RollbackEvent{Kind: RollbackWaiting, Member: r.cfg.Self, Missing: missing})
	}
	return len(missing) == 0
}
