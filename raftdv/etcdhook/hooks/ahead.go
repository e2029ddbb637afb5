package hooks

import (
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
)

// ApplyLoop lists what etcdhook.ApplyAhead needs of the server's apply loop. The methods are documented in
// internal/etcd/ahead.
type ApplyLoop interface {
	Applied() uint64
	SnapshotDue() bool
	RaiseCommitted(index uint64)
	Apply([]*raftpb.Entry)
}

// AwaitSaved is called by the apply loop after it has applied delivered, the committed entries of a Ready. It
// returns when it has received from saved the raft loop's signal that the Ready is saved. With etcdhook.ApplyAhead, it
// applies the writes that are committed meanwhile. If isAhead is true, raft has yet to deliver some of them, and
// the server must neither take a snapshot nor compact its log.
func (m *Member) AwaitSaved(saved <-chan struct{}, delivered []*raftpb.Entry, loop ApplyLoop) (isAhead bool) {
	if m.node == nil || m.node.ahead == nil {
		<-saved
		return false
	}
	return m.node.ahead.ApplyUntil(saved, delivered, loop)
}

// SaveCommitIndex makes the commit index in the WAL cover the entries that were applied ahead. etcd's check
// of a data directory requires that after a shutdown. save is the Save method of the server's storage. The
// raft loop calls SaveCommitIndex before it closes the storage, when the apply loop has ended.
func (m *Member) SaveCommitIndex(save func(*raftpb.HardState, []*raftpb.Entry) error) error {
	if m.node == nil || m.node.ahead == nil {
		return nil
	}

	hard := m.node.ahead.FinalHardState()
	if hard == nil {
		return nil
	}
	if err := save(hard, nil); err != nil {
		return fmt.Errorf("save commit index %d: %w", hard.GetCommit(), err)
	}
	return nil
}
