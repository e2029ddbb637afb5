package raftdv

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// An ApplyReporter is a raft.Storage whose program applies entries after Advance. A [Node] uses this method if its
// storage has it, and otherwise counts an entry as applied once its Ready is advanced.
type ApplyReporter interface {
	// ApplyProgress returns the index of the last applied entry, which the Node reports in its health.
	//
	// full means that the program has no room for more entries until it has applied some. Meanwhile a follower takes
	// none, but answers heartbeats, and a leader takes no proposals from its followers other than configuration
	// changes. Raft sends the entries again, but a proposal is retried only as [Node.Propose] says of dropped ones. The
	// program must limit its own proposals, and must count only committed entries, because the others may need a
	// further entry in order to be committed.
	//
	// ApplyProgress is called for each message, from any goroutine, and must neither block nor call the Node.
	ApplyProgress() (applied uint64, full bool)
}

// hasNoRoomFor reports whether the program is full, and m is an append or a follower's ordinary proposal. Appends
// without entries count too, because rejecting one would make the leader send the entries again at once.
func (n *Node) hasNoRoomFor(m *raftpb.Message) bool {
	if n.reporter == nil {
		return false
	}
	if _, full := n.reporter.ApplyProgress(); !full {
		return false
	}

	if m.GetType() == raftpb.MsgProp {
		isChange := func(e *raftpb.Entry) bool { return e.GetType() != raftpb.EntryNormal }
		return m.GetFrom() != n.cluster.self && !slices.ContainsFunc(m.Entries, isChange)
	}
	return m.GetType() == raftpb.MsgApp
}
