package backupfile

import (
	"os"

	"golang.org/x/sys/unix"
)

// zfsMagic is the type of ZFS, which is not part of Linux.
const zfsMagic = 0x2fc12fc1

// isLocal reports whether dir is known to be on a file system that only this kernel writes.
func isLocal(dir string) bool {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return false
	}

	switch uint32(fs.Type) {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC,
		unix.BCACHEFS_SUPER_MAGIC, unix.TMPFS_MAGIC, unix.OVERLAYFS_SUPER_MAGIC, zfsMagic:
		return true
	}
	return false
}

// lock locks the file at path until the result is closed. This kind of lock does not conflict with bbolt's.
func lock(path string) (*os.File, error) {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return nil, err
	}

	if err := unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		file.Close()
		return nil, err
	}
	return file, nil
}

// isLocked reports whether some process holds the result of lock for the file at path.
func isLocked(path string) (bool, error) {
	file, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer file.Close()

	query := unix.Flock_t{Type: unix.F_RDLCK}
	err = unix.FcntlFlock(file.Fd(), unix.F_OFD_GETLK, &query)
	return query.Type != unix.F_UNLCK, err
}

// beginWriteBack makes the disk begin to write the file. A sync would not do, because a mounted bucket then uploads
// the whole file, or accepts no more of it.
func beginWriteBack(file *os.File) error {
	return unix.SyncFileRange(int(file.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE)
}
