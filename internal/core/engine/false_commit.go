package engine

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
)

// The commit index of a heartbeat never exceeds what its recipient has acknowledged to that leader. An
// index beyond the recipient's log therefore has two possible causes: the recipient's disk was rolled
// back, or the leader is faulty. This file recognizes the second case, in which the member must keep
// running. Otherwise a single faulty leader would stop all of its followers.

// dropFalseCommit removes the commit index from the heartbeat m and reports the sender, if the index
// lies beyond this member's log and no rollback can explain that.
//
// The heartbeat itself still reaches raft. The member keeps following its leader, and learns from the
// appends which entries are committed.
func (r *Rollback) dropFalseCommit(m *raftpb.Message) (dropped bool) {
	if !r.enabled || m.GetType() != raftpb.MsgHeartbeat || m.GetCommit() <= r.position.LastIndex {
		return false
	}

	// Raft ignores a heartbeat of an earlier term. Its commit index may also have been true when it
	// was sent.
	if m.GetTerm() < max(r.position.Term, r.leaders.latestTerm) {
		return false
	}

	commit := commitIndex(m)
	if !r.rulesOutRollback(commit) {
		return false
	}

	r.reportFalseCommit(commit)
	m.Commit = new(uint64(0))
	return true
}

// rulesOutRollback reports whether it is certain that no earlier incarnation of this member has
// acknowledged commit, which lies beyond its log. If in doubt, it returns false.
func (r *Rollback) rulesOutRollback(commit leaderIndex) bool {
	// The leader's answer is about to arrive, and may reveal a rollback.
	leader := r.peers.get(commit.leader)
	if r.query.open && leader != nil && r.owesAnswer(leader) {
		return false
	}

	// A leader that was elected after it had answered has received acks from this process only.
	answered := r.hasAnswered(commit.leader)
	if answered && commit.term > r.loss.fenceTerm {
		return true
	}

	// The remaining arguments are weaker than a peer's memory of a longer log.
	if r.loss.pending {
		return false
	}

	// A leader sends only entries that follow those that it believes the member to have. A member that
	// had lost some of those would have rejected every append.
	if accepted := r.leaders.accepted; accepted.term == commit.term && accepted.leader == commit.leader {
		return true
	}

	// It is not enough that the leader remembers no longer log, because it learns the position from rows,
	// and may have received later acks over rafthttp. But no ack was for an entry that the leader lacked.
	if answered {
		return commit.index > r.query.answers.of(commit.leader).position.LastIndex
	}

	// The sender cannot answer, or is unknown. If it leads, a majority has elected it, and a term that no
	// other voter knew when it answered began after this process did.
	voters := r.otherVoters()
	anySilent := slices.ContainsFunc(voters, func(id fabric.MemberID) bool { return !r.hasAnswered(id) })
	return len(voters) > 0 && !anySilent && commit.term > r.loss.fenceTerm
}

// hasAnswered reports whether a peer has itself answered this member's query. The answer that
// observeStockLeader infers from a message does not count.
func (r *Rollback) hasAnswered(id fabric.MemberID) bool {
	p := r.peers.get(id)
	return p != nil && !lacksDetection(p) && r.query.answers.of(id).given
}

func (r *Rollback) reportFalseCommit(commit leaderIndex) {
	r.report(audit.Finding{Member: commit.leader, Verdict: audit.FalseCommit},
		"member %s sent the commit index %d as the leader of term %d, but the log of member %s ends at index %d. "+
			"Either the leader is faulty or this member's disk was rolled back, and this member has ruled out "+
			"a rollback. It ignores the index. Move the leadership to another member, and check member %s",
		commit.leader, commit.index, commit.term, r.cfg.Self, r.position.LastIndex, commit.leader)
}
