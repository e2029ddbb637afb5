package replica

import (
	"context"
	"encoding/binary"
	"io"
	"math/rand/v2"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/record"
)

// maxUnsynced limits the bytes of a snapshot that wait for a sync. Syncing more at once would stall the log.
const maxUnsynced = 16 << 20

// A snapshot describes the file of a snapshot. The zero value stands for none.
type snapshot struct {
	id       uint64
	meta     *raftpb.SnapshotMetadata
	hasState bool // false for a checkpoint
}

func (s snapshot) index() uint64 { return s.meta.GetIndex() }

// A diskError is an error of writeSnapshot that comes from the disk.
type diskError struct{ error }

func (e diskError) Unwrap() error { return e.error }

// writeSnapshot creates a durable snapshot of what write writes, or a checkpoint if write is nil. It calls write
// exactly once, whatever the disk does. If it fails, it leaves no file.
func writeSnapshot(ctx context.Context, disk Disk, meta *raftpb.SnapshotMetadata, write func(io.Writer) error) (snapshot, error) {
	s := snapshot{id: rand.Uint64() | 1, meta: meta, hasState: write != nil}
	w := &snapshotFile{ctx: ctx, name: snapshotName(s.id)}
	file, err := disk.Create(w.name)
	if err == nil {
		w.file = file
	}
	w.err = w.explain(err)

	err = guard("the function of Save", func() error { return encodeSnapshot(w, meta, write) })
	if err == nil {
		err = w.explain(file.Sync())
	}
	if err == nil {
		err = w.explain(disk.Sync())
	}
	if w.file != nil {
		file.Close()
	}

	if err != nil {
		_ = disk.Remove(w.name) // The next start tries again.
		return snapshot{}, err
	}
	return s, nil
}

// encodeSnapshot writes the records of a snapshot to w. It calls write, unless that is nil, even if w has failed.
func encodeSnapshot(w io.Writer, meta *raftpb.SnapshotMetadata, write func(io.Writer) error) error {
	header := append([]byte(snapshotMagic), formatVersion, 0)
	if write != nil {
		header[len(header)-1] = 1
	}
	header, _ = proto.MarshalOptions{}.MarshalAppend(header, meta) // Numbers always encode.

	// The writer of the records repeats its first error, which the state machine may ignore or disguise.
	records := record.NewWriter(w)
	hash := xxhash.New()
	hashed := io.MultiWriter(records, hash)
	_, _ = hashed.Write(header)
	_ = records.End()

	var failure error
	if write != nil {
		failure = write(hashed)
	}
	if err := records.End(); err != nil {
		return err
	}
	if failure != nil {
		return failure
	}
	return records.WriteRecord(binary.LittleEndian.AppendUint64(nil, hash.Sum64()))
}

// A snapshotFile writes the file of a snapshot, until its context is done.
type snapshotFile struct {
	ctx    context.Context
	name   string
	file   File
	err    error // of its creation
	size   int64
	synced int64
}

func (w *snapshotFile) Write(p []byte) (int, error) {
	if w.err != nil {
		return 0, w.err
	}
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
func (w *snapshotFile) explain(err error) error {
	if err == nil {
		return nil
	}
	return diskError{writeFailed(w.name, err)}
}

// copyFrom returns a function for writeSnapshot that writes what r yields.
func copyFrom(r io.Reader) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := io.Copy(w, r)
		return err
	}
}
