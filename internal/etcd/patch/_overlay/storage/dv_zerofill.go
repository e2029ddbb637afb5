package storage

import (
	"io"
	"os"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/raft/v3/raftpb"
)

// dvSave replaces WAL.Save. It starts to fill the last segment if that segment is new or has been
// reopened. The WAL truncates a segment at a cut only after it has grown to SegmentSizeBytes, which
// is where the filling ends.
func (st *storage) dvSave(s *raftpb.HardState, ents []*raftpb.Entry) error {
	if err := st.w.Save(s, ents); err != nil {
		return err
	}
	return st.w.DVWrapTail(func(tail *os.File) io.Writer {
		return st.dvFiller.Start(st.lg, tail, wal.SegmentSizeBytes)
	})
}
