package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"

	"github.com/cockroachdb/pebble/v2/record"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3/raftpb"
)

// maxUnsynced limits the bytes of a snapshot that wait for a sync. Syncing more at once would stall the log.
const maxUnsynced = 16 << 20

// A diskError is an error of writeSnapshot that comes from the disk.
type diskError struct{ error }

func (e diskError) Unwrap() error { return e.error }

// writeSnapshot creates a durable snapshot of what write writes, and returns its ID. If it fails, it leaves no file.
func writeSnapshot(ctx context.Context, disk Disk, meta *raftpb.SnapshotMetadata, write func(io.Writer) error) (uint64, error) {
	id := rand.Uint64() | 1
	w := &snapshotWriter{ctx: ctx, name: snapshotName(id)}
	var err error
	w.file, err = disk.Create(w.name)
	if err != nil {
		return 0, w.explain(err)
	}

	err = w.writeRecords(meta, write)
	if err == nil {
		err = w.explain(w.file.Sync())
	}
	if err == nil {
		err = w.explain(disk.Sync())
	}
	w.file.Close()

	if err != nil {
		_ = disk.Remove(w.name) // The next start tries again.
		return 0, err
	}
	return id, nil
}

// A snapshotWriter writes the file of a snapshot, until its context is done.
type snapshotWriter struct {
	ctx    context.Context
	name   string
	file   File
	size   int64
	synced int64
}

func (w *snapshotWriter) writeRecords(meta *raftpb.SnapshotMetadata, write func(io.Writer) error) error {
	b, err := proto.Marshal(meta)
	if err != nil {
		return err
	}
	records := record.NewWriter(w)
	if _, err := records.WriteRecord(b); err != nil {
		return err
	}
	state, err := records.Next()
	if err != nil {
		return err
	}

	// Close repeats the first error of Write, which the state machine may have ignored or disguised.
	err = write(state)
	if err := records.Close(); err != nil {
		return err
	}
	return err
}

func (w *snapshotWriter) Write(p []byte) (int, error) {
	if err := w.ctx.Err(); err != nil {
		return 0, err
	}

	n, err := w.file.WriteAt(p, w.size)
	w.size += int64(n)
	if err == nil && w.size-w.synced >= maxUnsynced {
		w.synced = w.size
		err = w.file.Sync()
	}
	return n, w.explain(err)
}

// explain converts the result of a call of the disk.
func (w *snapshotWriter) explain(err error) error {
	if err == nil {
		return nil
	}
	return diskError{writeFailed(w.name, err)}
}

// A snapshotReader reads the state in a snapshot, until its context is done. It returns only bytes that it has
// verified, and repeats its first error.
type snapshotReader struct {
	ctx    context.Context
	name   string
	file   File
	meta   *raftpb.SnapshotMetadata
	state  io.Reader
	err    error
	report func(error) // if not nil, is told when the file turns out to be unreadable
}

func openSnapshot(ctx context.Context, disk Disk, id uint64) (_ *snapshotReader, err error) {
	r := &snapshotReader{ctx: ctx, name: snapshotName(id), meta: new(raftpb.SnapshotMetadata)}
	r.file, err = disk.Open(r.name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, damaged(r.name, "is missing")
	} else if err != nil {
		return nil, err
	}

	records := record.NewReader(r.file, 0)
	b, err := readRecord(records)
	if err == nil {
		err = proto.Unmarshal(b, r.meta)
	}
	if err == nil {
		r.state, err = records.Next()
	}
	if err != nil {
		r.Close()
		return nil, r.explain(err)
	}
	return r, nil
}

func (r *snapshotReader) Read(p []byte) (n int, err error) {
	if r.err == nil {
		r.err = r.ctx.Err()
	}
	if r.err != nil {
		return 0, r.err
	}

	n, r.err = r.state.Read(p)
	if r.err != nil && r.err != io.EOF {
		r.err = r.explain(r.err)
		if r.report != nil && !errors.Is(r.err, fs.ErrClosed) {
			r.report(r.err)
		}
	}
	return n, r.err
}

func (r *snapshotReader) Close() error { return r.file.Close() }

// explain converts an error of package record.
func (r *snapshotReader) explain(err error) error {
	if err == io.EOF || record.IsInvalidRecord(err) {
		return damaged(r.name, "is incomplete, or does not match its checksums")
	}
	return fmt.Errorf("read %s: %w", r.name, err)
}

// OpenSnapshot implements raftdv.SnapshotStreamer. If the file is unreadable, the replica stops, so that another
// member leads and sends its own.
func (s *storage) OpenSnapshot(ctx context.Context) (*raftpb.SnapshotMetadata, io.ReadCloser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	r, err := openSnapshot(ctx, s.disk, s.snapshot)
	if err != nil {
		return nil, nil, err
	}
	r.report = s.fail
	return r.meta, r, nil
}

// SaveSnapshot implements raftdv.SnapshotStreamer. If the disk fails, the replica stops, because the leader would
// otherwise repeat the transfer without end.
func (s *storage) SaveSnapshot(ctx context.Context, meta *raftpb.SnapshotMetadata, data io.Reader) ([]byte, error) {
	id, err := writeSnapshot(ctx, s.disk, meta, func(w io.Writer) error {
		_, err := io.Copy(w, data)
		return err
	})
	if errors.As(err, new(diskError)) {
		s.fail(err)
	}
	if err != nil {
		return nil, err
	}
	return binary.LittleEndian.AppendUint64(nil, id), nil
}

// DiscardSnapshot implements raftdv.SnapshotStreamer.
func (s *storage) DiscardSnapshot(name []byte) {
	s.remove(snapshotName(binary.LittleEndian.Uint64(name)))
}
