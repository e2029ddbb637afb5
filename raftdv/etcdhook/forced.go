package etcdhook

import (
	"slices"

	"go.uber.org/zap"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/etcd/peek"
)

// ForcedCommit returns the index up to which --force-new-cluster keeps a member's log. snapshot may be nil, log
// has the entries that follow it, and commit is the index up to which stock etcd would keep them.
//
// With [EarlyCommit], ForcedCommit also keeps the writes that a leader can have allowed followers to acknowledge.
// It does not keep all uncommitted entries, because an isolated leader's log can hold revocations of leases that
// clients have renewed elsewhere.
func ForcedCommit(lg *zap.Logger, snapshot *raftpb.Snapshot, log []*raftpb.Entry, commit uint64) uint64 {
	committed := slices.IndexFunc(log, func(e *raftpb.Entry) bool { return e.GetIndex() > commit })
	if committed < 0 {
		committed = len(log)
	}

	var offered []*raftpb.Entry
	if Current().Uses(EarlyCommit) {
		offered = engine.MaxOffer(log[committed:], peek.WritesKeys)
	}
	index := commit + uint64(len(offered))

	term := snapshot.GetMetadata().GetTerm()
	if kept := log[:committed+len(offered)]; len(kept) > 0 {
		term = kept[len(kept)-1].GetTerm()
	}

	// Operators compare survivors by term and index. The revision would mislead them, because a deposed leader
	// can keep more writes that were never committed than its successor has acknowledged.
	lg.Info("raftdv: the forced cluster keeps the log up to this entry",
		zap.Uint64("last-term", term),
		zap.Uint64("last-index", index),
		zap.Int("writes-kept-after-commit-index", len(offered)))
	return index
}
