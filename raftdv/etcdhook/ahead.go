package etcdhook

import (
	"fmt"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/ahead"
)

// connectAhead returns n, wrapped for [ApplyAhead] if that is on.
func (m *Member) connectAhead(n raft.Node) raft.Node {
	if !m.settings.Uses(ApplyAhead) || !m.settings.Uses(EarlyCommit) {
		return n
	}

	m.ahead = ahead.New(n, ahead.Config{
		Log:      m.server.DVLog(),
		Limit:    m.transport.AheadLimit,
		Check:    m.failAltered,
		Announce: m.transport.Committed,
	})
	return m.ahead
}

// ApplyLoop lists what [ApplyAhead] needs of the server's apply loop. The methods are documented in
// internal/etcd/ahead.
type ApplyLoop interface {
	Applied() uint64
	SnapshotDue() bool
	RaiseCommitted(index uint64)
	Apply([]*raftpb.Entry)
}

// AwaitSaved is called by the apply loop after it has applied delivered, the committed entries of a Ready. It
// returns when it has received from saved the raft loop's signal that the Ready is saved. With [ApplyAhead], it
// applies the writes that are committed meanwhile. If isAhead is true, raft has yet to deliver some of them, and
// the server must neither take a snapshot nor compact its log.
func (m *Member) AwaitSaved(saved <-chan struct{}, delivered []*raftpb.Entry, loop ApplyLoop) (isAhead bool) {
	if m.ahead == nil {
		<-saved
		return false
	}
	return m.ahead.ApplyUntil(saved, delivered, loop)
}

// SaveCommitIndex makes the commit index in the WAL cover the entries that were applied ahead. etcd's check
// of a data directory requires that after a shutdown. save is the Save method of the server's storage. The
// raft loop calls SaveCommitIndex before it closes the storage, when the apply loop has ended.
func (m *Member) SaveCommitIndex(save func(*raftpb.HardState, []*raftpb.Entry) error) error {
	if m.ahead == nil {
		return nil
	}

	hard := m.ahead.FinalHardState()
	if hard == nil {
		return nil
	}
	if err := save(hard, nil); err != nil {
		return fmt.Errorf("save commit index %d: %w", hard.GetCommit(), err)
	}
	return nil
}
