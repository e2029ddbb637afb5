package replica

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/format"
	"github.com/raftdv/dv/internal/base/record"
)

// maxSnapshotHeader limits what is read of the first record of a snapshot. It has room for thousands of members.
const maxSnapshotHeader = 1 << 20

// errBadSnapshot is the error of a snapshotDecoder for damage.
var errBadSnapshot = errors.New("is incomplete, or does not match its checksums")

// A snapshotDecoder reads the state in the records of a snapshot. It returns io.EOF only if all of them are intact.
type snapshotDecoder struct {
	meta     *raftpb.SnapshotMetadata
	hasState bool

	records *record.Reader
	hash    *xxhash.Digest // nil in format 1
	err     error
}

func newSnapshotDecoder(r io.Reader) (*snapshotDecoder, error) {
	d := &snapshotDecoder{meta: new(raftpb.SnapshotMetadata), hasState: true, records: record.NewReader(r)}
	header, err := d.readRecord(maxSnapshotHeader)
	if err != nil {
		return nil, damageIn(err)
	}

	meta, isLabeled := bytes.CutPrefix(header, []byte(snapshotMagic))
	if isLabeled && len(meta) >= 2 {
		if err := format.Check(uint64(meta[0]), formatVersion); err != nil {
			return nil, err
		}
		d.hasState = meta[1] == 1
		meta = meta[2:]

		d.hash = xxhash.New()
		_, _ = d.hash.Write(header) // It never fails.
	}

	if proto.Unmarshal(meta, d.meta) != nil || d.meta.GetIndex() == 0 {
		return nil, errBadSnapshot
	}
	return d, damageIn(d.records.Next())
}

func (d *snapshotDecoder) readRecord(limit int64) ([]byte, error) {
	if err := d.records.Next(); err != nil {
		return nil, err
	}
	return io.ReadAll(io.LimitReader(d.records, limit))
}

// Read repeats its first error.
func (d *snapshotDecoder) Read(p []byte) (n int, err error) {
	if d.err != nil {
		return 0, d.err
	}

	n, err = d.records.Read(p)
	if d.hash != nil {
		_, _ = d.hash.Write(p[:n]) // It never fails.
	}

	d.err = damageIn(err)
	if err == io.EOF {
		d.err = d.checkEnd()
	}
	return n, d.err
}

// checkEnd returns io.EOF if what follows the state confirms it.
func (d *snapshotDecoder) checkEnd() error {
	if d.hash != nil {
		sum, err := d.readRecord(checksumSize + 1)
		if err != nil {
			return damageIn(err)
		}
		if !bytes.Equal(sum, binary.LittleEndian.AppendUint64(nil, d.hash.Sum64())) {
			return errBadSnapshot
		}
	}

	switch err := d.records.Next(); err {
	case io.EOF:
		return io.EOF
	case nil:
		return errBadSnapshot
	default:
		return damageIn(err)
	}
}

// damageIn converts an error of package record at a place where the file must go on.
func damageIn(err error) error {
	if err == io.EOF || err == record.ErrInvalid {
		return errBadSnapshot
	}
	return err
}

// A snapshotReader reads the state in the file of a snapshot, until its context is done.
type snapshotReader struct {
	snapshot
	ctx     context.Context
	file    File
	decoder *snapshotDecoder
	report  func(error) // if not nil, is told when the file turns out to be unreadable
}

func openSnapshot(ctx context.Context, disk Disk, id uint64) (_ *snapshotReader, err error) {
	r := &snapshotReader{snapshot: snapshot{id: id}, ctx: ctx}
	r.file, err = disk.Open(snapshotName(id))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, damaged(snapshotName(id), "is missing")
	} else if err != nil {
		return nil, err
	}

	if r.decoder, err = newSnapshotDecoder(r.file); err != nil {
		r.Close()
		return nil, r.explain(err)
	}
	r.meta = r.decoder.meta
	r.hasState = r.decoder.hasState
	return r, nil
}

func (r *snapshotReader) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}

	n, err := r.decoder.Read(p)
	if err != nil && err != io.EOF {
		err = r.explain(err)
		if r.report != nil && !errors.Is(err, fs.ErrClosed) {
			r.report(err)
		}
	}
	return n, err
}

// verify reads the rest of the file.
func (r *snapshotReader) verify() error {
	_, err := io.Copy(io.Discard, r)
	return err
}

func (r *snapshotReader) Close() error { return r.file.Close() }

// explain converts an error of the decoder.
func (r *snapshotReader) explain(err error) error {
	if err == errBadSnapshot {
		return damaged(snapshotName(r.id), "%v", err)
	}
	return fmt.Errorf("read %s: %w", snapshotName(r.id), err)
}

// A restoration is a snapshot that is to be verified, and then restored. It stays readable if its file is removed.
type restoration struct {
	*snapshotReader // for verify
	again           *snapshotReader
}

func openRestoration(ctx context.Context, disk Disk, id uint64) (*restoration, error) {
	first, err := openSnapshot(ctx, disk, id)
	if err != nil {
		return nil, err
	}
	again, err := openSnapshot(ctx, disk, id)
	if err != nil {
		first.Close()
		return nil, err
	}
	return &restoration{snapshotReader: first, again: again}, nil
}

// restore passes the state to the function of a state machine.
func (r *restoration) restore(restore func(io.Reader) error) error {
	// The state machine may stop before the end, or mistake an error for the end.
	err := restore(r.again)
	if readErr := r.again.verify(); readErr != nil {
		return readErr
	}
	if err != nil {
		return fmt.Errorf("restore the state machine from %s: %w", snapshotName(r.id), err)
	}
	return nil
}

// close may be called on nil.
func (r *restoration) close() {
	if r != nil {
		r.Close()
		r.again.Close()
	}
}
