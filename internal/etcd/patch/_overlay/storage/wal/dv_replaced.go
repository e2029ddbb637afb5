package wal

import (
	"go.uber.org/zap"

	"go.etcd.io/etcd/pkg/v3/pbutil"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
)

// DVReadAll is like ReadAll, but omits the entries that raft has replaced.
//
// The WAL never records a truncation. An entry implies that all entries from its index on are gone, and so does a
// snapshot from the leader. ReadAll ignores that for the records up to the snapshot at which it starts, and returns
// a deposed leader's entries as if they followed that snapshot. Their terms do not give them away, because a leader
// can replace an entry with one of an earlier term (figure 8 of the Raft paper).
func (w *WAL) DVReadAll() (metadata []byte, state *raftpb.HardState, entries []*raftpb.Entry, err error) {
	w.mu.Lock()
	tail := &dvTailDecoder{Decoder: w.decoder, start: w.start}
	if w.decoder != nil {
		w.decoder = tail
	}
	w.mu.Unlock()

	metadata, state, entries, err = w.ReadAll()

	// A server without this method may have taken the entries for its log, and committed some.
	adopted := state.GetCommit() > tail.start.GetIndex()
	if err != nil || len(entries) == 0 || !tail.replaced || adopted {
		return metadata, state, entries, err
	}

	w.lg.Info("raftdv: ignoring entries after the snapshot, because a later leader has replaced them",
		zap.Uint64("snapshot-index", tail.start.GetIndex()),
		zap.Int("entries", len(entries)))
	return metadata, state, nil, nil
}

// A dvTailDecoder finds out from the records that it decodes whether the entries after a snapshot are still part of
// raft's log.
type dvTailDecoder struct {
	Decoder
	start *walpb.Snapshot

	// conflicts is true if raft's log has an entry of another term at the snapshot's index.
	conflicts bool
	// replaced is true if the log has ended at or before the snapshot since the last entry after it was written.
	replaced bool
}

func (d *dvTailDecoder) Decode(rec *walpb.Record) error {
	if err := d.Decoder.Decode(rec); err != nil {
		return err
	}

	switch rec.GetType() {
	case EntryType:
		entry := MustUnmarshalEntry(rec.Data)
		d.replaced = entry.GetIndex() <= d.start.GetIndex()
		if entry.GetIndex() == d.start.GetIndex() {
			d.conflicts = entry.GetTerm() != d.start.GetTerm()
		}

	case SnapshotType:
		// A member's own snapshot matches its log, which stays as it is.
		var snapshot walpb.Snapshot
		pbutil.MustUnmarshalMessage(&snapshot, rec.Data)
		if snapshot.GetIndex() == d.start.GetIndex() && d.conflicts {
			d.replaced = true
		}

	case StateType:
		// From here on, raft's log has the snapshot's term at its index.
		if MustUnmarshalState(rec.Data).GetCommit() >= d.start.GetIndex() {
			d.conflicts = false
		}
	}
	return nil
}
