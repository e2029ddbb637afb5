package jepsen

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/syncs"
)

const (
	// diskBytes is the size of a disk. It takes as much memory as is written to it.
	diskBytes = 2 << 30
	// fillSlack is what a member may write while its disk is made smaller.
	fillSlack = 8 << 20
	// ballast is the file that takes the rest of a full disk.
	ballast = "ballast"
)

// A disk is a file system in memory, the only kind that a user without root may mount. It can be full for real. It cannot
// be frozen: to stall it, the Gate holds back the member's syncs.
type disk struct {
	dir string
	syncs.Gate
}

func newDisk(dir string) (*disk, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	d := &disk{dir: dir}
	return d, d.mount(0, diskBytes)
}

func (d *disk) mount(flags uintptr, size uint64) error {
	if err := unix.Mount("tmpfs", d.dir, "tmpfs", flags, fmt.Sprintf("size=%d,mode=700", size)); err != nil {
		return fmt.Errorf("mount a tmpfs at %s: %w", d.dir, err)
	}
	return nil
}

func (d *disk) close() error { return unix.Unmount(d.dir, unix.MNT_DETACH) }

// fill returns when the kernel has refused a write for want of space.
func (d *disk) fill() error {
	var fs unix.Statfs_t
	if err := unix.Statfs(d.dir, &fs); err != nil {
		return err
	}
	if err := d.mount(unix.MS_REMOUNT, (fs.Blocks-fs.Bfree)*uint64(fs.Bsize)+fillSlack); err != nil {
		return err
	}
	err := os.WriteFile(filepath.Join(d.dir, ballast), make([]byte, 2*fillSlack), 0o600)
	if errors.Is(err, unix.ENOSPC) {
		return nil
	}
	return errors.Join(errors.New("the disk is not full"), err)
}

func (d *disk) free() error {
	return errors.Join(os.RemoveAll(filepath.Join(d.dir, ballast)), d.mount(unix.MS_REMOUNT, diskBytes))
}

// erase removes all files.
func (d *disk) erase() error {
	entries, err := os.ReadDir(d.dir)
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(d.dir, e.Name())))
	}
	return err
}
