package fault

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const (
	// memoryDiskBytes is the capacity of a MemoryDisk. Only the data that is written takes up memory.
	memoryDiskBytes = 2 << 30
	// fillSlack is the number of bytes that a member may write while Fill shrinks its disk.
	fillSlack = 8 << 20
	// ballastFile takes up the remaining space of a full disk.
	ballastFile = "ballast"
)

// A MemoryDisk is a tmpfs, which an unprivileged user can mount inside a user namespace. It can run out of space, but
// it cannot be frozen.
type MemoryDisk struct{ dir string }

// NewMemoryDisk creates an empty disk and mounts it at dir.
func NewMemoryDisk(dir string) (*MemoryDisk, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	d := &MemoryDisk{dir: dir}
	return d, d.mount(0, memoryDiskBytes)
}

func (d *MemoryDisk) mount(flags uintptr, size uint64) error {
	if err := unix.Mount("tmpfs", d.dir, "tmpfs", flags, fmt.Sprintf("size=%d,mode=700", size)); err != nil {
		return fmt.Errorf("mount a tmpfs at %s: %w", d.dir, err)
	}
	return nil
}

// Close unmounts the disk.
func (d *MemoryDisk) Close() error { return unix.Unmount(d.dir, unix.MNT_DETACH) }

// Fill uses up all free space. It returns nil only after a write has failed with ENOSPC.
func (d *MemoryDisk) Fill() error {
	var fs unix.Statfs_t
	if err := unix.Statfs(d.dir, &fs); err != nil {
		return err
	}
	if err := d.mount(unix.MS_REMOUNT, (fs.Blocks-fs.Bfree)*uint64(fs.Bsize)+fillSlack); err != nil {
		return err
	}
	err := os.WriteFile(filepath.Join(d.dir, ballastFile), make([]byte, 2*fillSlack), 0o600)
	if errors.Is(err, unix.ENOSPC) {
		return nil
	}
	return errors.Join(fmt.Errorf("fill %s: the write did not fail with ENOSPC", d.dir), err)
}

// UseUpInodes leaves no inode for another file.
func (d *MemoryDisk) UseUpInodes() error {
	var fs unix.Statfs_t
	if err := unix.Statfs(d.dir, &fs); err != nil {
		return err
	}
	return d.limitInodes(fs.Files - fs.Ffree)
}

func (d *MemoryDisk) limitInodes(n uint64) error {
	if err := unix.Mount("tmpfs", d.dir, "tmpfs", unix.MS_REMOUNT, fmt.Sprint("nr_inodes=", n)); err != nil {
		return fmt.Errorf("limit the inodes of %s: %w", d.dir, err)
	}
	return nil
}

// Free undoes Fill and UseUpInodes.
func (d *MemoryDisk) Free() error {
	const ampleInodes = 1 << 16
	return errors.Join(os.RemoveAll(filepath.Join(d.dir, ballastFile)), d.mount(unix.MS_REMOUNT, memoryDiskBytes),
		d.limitInodes(ampleInodes))
}
