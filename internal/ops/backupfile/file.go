package backupfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sync/errgroup"

	"github.com/raftdv/dv/internal/base/durable"
)

var (
	// ErrInvalidPath is wrapped by the errors for a path that cannot name a backup.
	ErrInvalidPath = errors.New("invalid destination")
	// ErrWrite is wrapped by the other errors of the destination.
	ErrWrite = errors.New("cannot write the backup")
)

// writeBackAfter is the number of bytes after which the disk is told to begin writing them.
const writeBackAfter = 16 << 20

// A File is a backup that is being written. Until it is published, it is a partial file with mode 0600 in the
// backup's directory. It is not safe for concurrent use.
type File struct {
	dir  string
	name string // that the user has chosen, or empty

	part   *partial // nil once it is published or discarded
	closed bool

	// The disk works while the file is written, so that little remains for the sync.
	writeBacks errgroup.Group
	pending    int
}

// Create begins a backup. The path names its file, or a directory in which it gets a name from its [Label]. Create
// also removes the partial files that killed programs have left in that directory. The caller must call
// [File.Discard].
func Create(path string) (*File, error) {
	f := &File{dir: path}
	f.writeBacks.SetLimit(1)
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		if isSpecial(path) {
			return nil, fmt.Errorf("%w: %s is not a regular file: name a file or a directory", ErrInvalidPath, path)
		}
		f.dir = filepath.Dir(path)
		f.name = filepath.Base(path)
	}

	var err error
	f.part, err = createPartial(f.dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%w: the directory %s does not exist: create it", ErrInvalidPath, f.dir)
	case errors.Is(err, fs.ErrPermission):
		return nil, fmt.Errorf("%w: %w: name a directory that this user may write to", ErrInvalidPath, err)
	case err != nil:
		return nil, f.failed(err)
	}
	return f, nil
}

// isSpecial reports whether path names a device or the like, which a rename would replace instead of writing to it.
func isSpecial(path string) bool {
	info, err := os.Stat(path)
	if err != nil {
		return false
	}

	// /dev/stdout can lead to a regular file.
	link, err := os.Readlink(path)
	return !info.Mode().IsRegular() || (err == nil && strings.HasPrefix(link, "/proc/"))
}

// failed returns the error for a failed operation on the destination, or nil if err is nil.
func (f *File) failed(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT), errors.Is(err, syscall.EFBIG):
		return fmt.Errorf("%w to %s: %w: make room, or name another destination", ErrWrite, f.dir, err)
	}
	return fmt.Errorf("%w to %s: %w: check that file system, or name another destination", ErrWrite, f.dir, err)
}

// Dir returns the directory of the backup.
func (f *File) Dir() string { return f.dir }

// PartialPath returns the path of the partial file, which [File.Reset] changes. The caller may open that file, also
// with bbolt. Changes that it makes before [File.Close] are synced too, but do not move the offset of [File.Write].
// Some file systems let nobody open the file until it is closed.
func (f *File) PartialPath() string { return f.part.file.Name() }

// Write appends p to the partial file.
func (f *File) Write(p []byte) (int, error) {
	file := f.part.file
	n, err := file.Write(p)

	f.pending += n
	if f.pending >= writeBackAfter && f.writeBacks.TryGo(func() error { return beginWriteBack(file) }) {
		f.pending = 0
	}
	return n, f.failed(err)
}

// Reset replaces the partial file with an empty one.
func (f *File) Reset() error {
	f.Discard()
	f.closed = false

	var err error
	f.part, err = createPartial(f.dir)
	return f.failed(err)
}

// Close syncs and closes the partial file, without publishing it. After a success, further calls do nothing.
func (f *File) Close() error {
	if f.closed {
		return nil
	}

	_ = f.writeBacks.Wait() // The sync reports what could not be written.
	err := errors.Join(f.part.file.Sync(), f.part.file.Close())
	f.closed = err == nil
	return f.failed(err)
}

// Path returns the path that [File.Publish] would give the backup.
func (f *File) Path(label Label) string { return filepath.Join(f.dir, label.name(f.name)) }

// Publish closes the file, makes it durable under its final name, and returns its path. It replaces a file of that
// name. A doubtful backup has a mark before its extension, as in backup.doubtful.db, so it replaces no sound one.
func (f *File) Publish(label Label) (string, error) {
	if err := f.Close(); err != nil {
		return "", err
	}

	path := f.Path(label)
	if err := os.Rename(f.PartialPath(), path); err != nil {
		return "", f.failed(err)
	}
	f.part.unlock()
	f.part = nil

	if err := durable.SyncDir(f.dir); err != nil && !cannotSyncDir(err) {
		return "", fmt.Errorf("%s is complete, but may not survive a crash: %w: check that file system", path, err)
	}
	return path, nil
}

// cannotSyncDir reports whether err means that the file system syncs no directories, or that this one is write-only.
func cannotSyncDir(err error) bool {
	return errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.EINVAL) || errors.Is(err, fs.ErrPermission)
}

// Discard removes the partial file, unless it has been published.
func (f *File) Discard() {
	if f.part == nil {
		return
	}

	_ = f.writeBacks.Wait()
	f.part.remove()
	f.part = nil
}
