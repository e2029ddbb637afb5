package hooks

import (
	"slices"

	"go.uber.org/zap"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/etcd/peek"
)

// A Database is the part of etcd's database that says which entry it has applied last.
type Database interface {
	ConsistentIndex() uint64
	// DVTerm returns the term of that entry, or 0 if it is unknown.
	DVTerm() uint64
}

// ForcedCommit returns the index up to which --force-new-cluster keeps a member's log. snapshot may be nil, log
// has the entries that follow it, and commit is the index up to which stock etcd would keep them.
//
// With early commit, ForcedCommit also keeps the writes that a leader can have allowed followers to commit.
// It does not keep all uncommitted entries, because an isolated leader's log can hold revocations of leases that
// clients have renewed elsewhere.
func ForcedCommit(lg *zap.Logger, snapshot *raftpb.Snapshot, log []*raftpb.Entry, commit uint64, db Database) uint64 {
	term, index := lastKept(snapshot, log, commit, db)
	lg.Info("raftdv: the forced cluster keeps the log up to this entry",
		zap.Uint64("last-term", term),
		zap.Uint64("last-index", index),
		zap.Uint64("writes-kept-after-commit-index", index-commit))
	return index
}

// LastKept returns the term and the index of the last entry that a forced start would keep.
//
// Operators compare survivors by these. The revision would mislead them, because a deposed leader can keep more
// writes that were never committed than its successor has acknowledged.
func (s Start) LastKept() (term, index uint64) {
	applied := s.Database.ConsistentIndex()
	term, index = lastKept(s.Snapshot, s.Log, max(s.Commit, applied), s.Database)

	// The database can have applied entries that had not reached the WAL.
	if index == applied {
		term = max(term, s.Database.DVTerm())
	}
	return term, index
}

func lastKept(snapshot *raftpb.Snapshot, log []*raftpb.Entry, commit uint64, db Database) (term, index uint64) {
	committed := slices.IndexFunc(log, func(e *raftpb.Entry) bool { return e.GetIndex() > commit })
	if committed < 0 {
		committed = len(log)
	}
	replaced := isReplaced(log, db)

	var offered []*raftpb.Entry
	if current().Engine.EarlyCommit && !replaced {
		offered = engine.MaxOffer(log[committed:], peek.WritesKeys)
	}

	term = snapshot.GetMetadata().GetTerm()
	if replaced {
		term = db.DVTerm()
	} else if kept := log[:committed+len(offered)]; len(kept) > 0 {
		term = kept[len(kept)-1].GetTerm()
	}
	return term, commit + uint64(len(offered))
}

// isReplaced reports whether db has applied another entry than log has at that index. etcd applies committed entries
// while it saves them, so a crash can leave a new leader's entries in the database, and its predecessor's in the WAL.
func isReplaced(log []*raftpb.Entry, db Database) bool {
	index := db.ConsistentIndex()
	term := db.DVTerm()
	conflicts := func(e *raftpb.Entry) bool { return e.GetIndex() == index && e.GetTerm() != term }
	return term != 0 && slices.ContainsFunc(log, conflicts)
}
