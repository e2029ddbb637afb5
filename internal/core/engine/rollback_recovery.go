package engine

import (
	"slices"

	"github.com/raftdv/dv/fabric"
)

// This file decides when a rolled-back member has recovered, and votes as usual again.

// hasCaughtUp reports whether the log of this rolled-back member again includes every committed entry that it
// has acknowledged and that any voter still has. Raft's own rule for votes then suffices.
func (r *Rollback) hasCaughtUp() bool {
	// An entry of a leader's own term follows all that earlier leaders have committed.
	followsLeader := r.leaders.latestTerm != 0 && r.position.LastTerm == r.leaders.latestTerm
	if followsLeader && (r.hasNewEntry() || r.matchesLeader()) {
		return true
	}
	return r.matchesAllVoters()
}

// hasNewEntry reports whether this member has an entry that was appended after its restart, by a leader that a
// majority followed then. That needs only the leader's word, so no other peer can keep the member from recovering.
func (r *Rollback) hasNewEntry() bool {
	if r.leaders.latest == r.cfg.Self {
		return true
	}

	log := r.logOf(r.leaders.latest)
	electedSince := log.lowest.Term < r.leaders.latestTerm
	committedSince := min(r.leaders.latestCommit, r.position.LastIndex) > log.lowest.LastIndex
	return log.shown && (electedSince || committedSince)
}

// matchesLeader reports whether this member has all that its leader had appended before the restart, and no peer
// knows of more. A member thus recovers without waiting for a client's write.
func (r *Rollback) matchesLeader() bool {
	if r.leaders.latestTerm < r.loss.fenceTerm || r.position.Before(r.loss.previous) {
		return false
	}
	if log := r.logOf(r.leaders.latest); log.shown {
		return !r.position.Before(log.lowest)
	}

	// A member that had lost entries which it acknowledged to this leader would have rejected every append.
	return r.leaders.accepted.term == r.leaders.latestTerm
}

// matchesAllVoters reports whether all voters have shown their logs, and this member would support every candidate
// that raft finds up to date. That needs no leader.
func (r *Rollback) matchesAllVoters() bool {
	isHidden := func(id fabric.MemberID) bool { return !r.logOf(id).shown }
	if r.otherVoters() == nil || slices.ContainsFunc(r.newestVoters(), isHidden) {
		return false
	}

	// The term of a candidate is above that of its last entry.
	weakest := candidacy{member: r.cfg.Self, log: r.position, term: r.position.LastTerm + 1}
	return r.maySupport(weakest)
}
