//go:build patched

package waltest

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"go.uber.org/zap"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
)

func TestMain(m *testing.M) {
	wal.SegmentSizeBytes = 4 << 10 // A history then spans several segments.
	os.Exit(m.Run())
}

// A reader is wal.WAL.ReadAll or wal.WAL.DVReadAll.
type reader func(*wal.WAL) ([]byte, *raftpb.HardState, []*raftpb.Entry, error)

var (
	stock   reader = (*wal.WAL).ReadAll
	patched reader = (*wal.WAL).DVReadAll
)

// A disk is one member's WAL.
type disk struct {
	t   *testing.T
	dir string
	wal *wal.WAL
}

func newDisk(t *testing.T) *disk {
	d := &disk{t: t, dir: filepath.Join(t.TempDir(), "wal")}

	var err error
	d.wal, err = wal.Create(zap.NewNop(), d.dir, nil)
	d.check(err)
	d.wal.SetUnsafeNoFsync()
	t.Cleanup(func() { d.check(d.wal.Close()) })
	return d
}

func (d *disk) check(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d *disk) save(hard *raftpb.HardState, entries []*raftpb.Entry) {
	d.t.Helper()
	d.check(d.wal.Save(hard, entries))
}

func (d *disk) saveSnapshot(index, term uint64) {
	d.t.Helper()
	d.check(d.wal.SaveSnapshot(&walpb.Snapshot{Index: &index, Term: &term, ConfState: &raftpb.ConfState{}}))
}

// read returns what a server that starts now would find, if it used the given reader.
func (d *disk) read(read reader) (*walpb.Snapshot, *raftpb.HardState, []*raftpb.Entry) {
	d.t.Helper()
	d.check(d.wal.Sync())
	snapshots, err := wal.ValidSnapshotEntries(zap.NewNop(), d.dir)
	d.check(err)
	snapshot := snapshots[len(snapshots)-1]

	w, err := wal.OpenForRead(zap.NewNop(), d.dir, snapshot)
	d.check(err)
	_, hard, entries, err := read(w)
	d.check(err)
	return snapshot, hard, entries
}

// describe lists entries as index/term.
func describe(entries []*raftpb.Entry) string {
	var list []string
	for _, e := range entries {
		list = append(list, fmt.Sprintf("%d/%d", e.GetIndex(), e.GetTerm()))
	}
	return fmt.Sprint(list)
}
