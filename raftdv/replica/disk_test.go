package replica

import (
	"io"
	"syscall"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/memdisk"
)

// A sloppyDisk cannot create a file. Like many a wrapper, it returns an unusable File with its error.
type sloppyDisk struct{ Disk }

func (sloppyDisk) Create(string) (File, error) { return struct{ File }{}, syscall.ENOSPC }

func TestFileThatComesWithErrorIsNotUsed(t *testing.T) {
	write := func(io.Writer) error { return nil }
	_, err := writeSnapshot(t.Context(), sloppyDisk{memdisk.New(0)}, new(raftpb.SnapshotMetadata), write)
	wantError(t, err, syscall.ENOSPC, false)
}
