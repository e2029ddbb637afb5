package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"io"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/raftdv"
)

// A nodeStorage is the raft.Storage of a replica's Node.
type nodeStorage struct {
	*storage
	backlog *backlog
	fail    func(error) // stops the replica
}

var (
	_ raftdv.SnapshotStreamer = nodeStorage{}
	_ raftdv.ApplyReporter    = nodeStorage{}
)

// ApplyProgress implements raftdv.ApplyReporter.
func (s nodeStorage) ApplyProgress() (applied uint64, full bool) {
	return s.backlog.applied.Load(), s.backlog.full.Load()
}

// OpenSnapshot implements raftdv.SnapshotStreamer. The Node keeps the log while it waits for a Save. If the file is
// damaged, the data ends with an error, so the receiver discards it.
func (s nodeStorage) OpenSnapshot(ctx context.Context) (*raftpb.SnapshotMetadata, io.ReadCloser, error) {
	first, _ := s.FirstIndex() // A MemoryStorage does not fail.
	r, err := s.copies.open(ctx, first-1)
	if err != nil {
		return nil, nil, raft.ErrSnapshotTemporarilyUnavailable // The applier has reported it.
	}
	return r.meta, r, nil
}

// SaveSnapshot implements raftdv.SnapshotStreamer. If the disk fails, the replica stops, because the leader would
// otherwise repeat the transfer without end.
func (s nodeStorage) SaveSnapshot(ctx context.Context, meta *raftpb.SnapshotMetadata, data io.Reader) ([]byte, error) {
	received, err := writeSnapshot(ctx, s.disk, meta, copyFrom(data))
	if errors.As(err, new(diskError)) {
		s.fail(err)
	}
	if err != nil {
		return nil, err
	}
	return binary.LittleEndian.AppendUint64(nil, received.id), nil
}

// DiscardSnapshot implements raftdv.SnapshotStreamer.
func (s nodeStorage) DiscardSnapshot(name []byte) {
	s.remove(snapshotName(binary.LittleEndian.Uint64(name)))
}
