package zerofill

import (
	"fmt"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// zeros returns one chunk of zeros that is aligned as direct I/O requires.
var zeros = sync.OnceValues(func() ([]byte, error) {
	return unix.Mmap(-1, 0, chunkBytes, unix.PROT_READ, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
})

// A directFile is a file that is open for direct I/O.
type directFile struct {
	*os.File
	zeros []byte
}

func (d directFile) writeZeros(off, n int64) error {
	_, err := d.WriteAt(d.zeros[:n], off)
	return err
}

// openDevice opens f a second time, for direct I/O. blockBytes is a multiple of the page size and
// of the file system's block size.
func openDevice(f *os.File) (dev device, blockBytes int64, err error) {
	fd := int(f.Fd())
	var fs unix.Statfs_t
	if err := unix.Fstatfs(fd, &fs); err != nil {
		return nil, 0, fmt.Errorf("identify the file system of %s: %w", f.Name(), err)
	}
	switch uint32(fs.Type) {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC:
	case unix.TMPFS_MAGIC, unix.RAMFS_MAGIC:
		return nil, 0, unsupportedError("the file system keeps its files in memory")
	default:
		return nil, 0, unsupportedError("the file system is neither ext4 nor XFS")
	}

	//nolint:unconvert // The type of Bsize depends on the architecture.
	blockBytes = max(int64(fs.Bsize), int64(os.Getpagesize()))
	if chunkBytes%blockBytes != 0 {
		return nil, 0, unsupportedError(fmt.Sprintf("the file system's blocks of %d bytes are too large", blockBytes))
	}
	if ignoresDirectIO(fd) {
		return nil, 0, unsupportedError("the file system is configured without direct I/O")
	}

	chunk, err := zeros()
	if err != nil {
		return nil, 0, fmt.Errorf("allocate a buffer of zeros: %w", err)
	}

	// The file may have been renamed since it was opened, so its name cannot be used.
	direct, err := os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", fd), os.O_WRONLY|unix.O_DIRECT, 0)
	if err != nil {
		return nil, 0, fmt.Errorf("open %s for direct I/O: %w", f.Name(), err)
	}
	return directFile{File: direct, zeros: chunk}, blockBytes, nil
}

// ignoresDirectIO reports whether the file system is known to replace direct I/O with buffered I/O, as
// ext4 silently does with data=journal or with encryption. Linux reports that since version 6.1.
func ignoresDirectIO(fd int) bool {
	var stat unix.Statx_t
	if err := unix.Statx(fd, "", unix.AT_EMPTY_PATH, unix.STATX_DIOALIGN, &stat); err != nil {
		return false
	}
	return stat.Mask&unix.STATX_DIOALIGN != 0 && stat.Dio_offset_align == 0
}
