package recovery

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"go.etcd.io/etcd/server/v3/storage/datadir"
)

// errRunning is wrapped by the errors for a member that has not been stopped.
var errRunning = errors.New("the member is running")

// A Directory says where a member keeps its files.
type Directory struct {
	// Data is the member's --data-dir, and WAL its --wal-dir or empty.
	Data, WAL string
}

func (d Directory) member() string   { return datadir.ToMemberDir(d.Data) }
func (d Directory) snap() string     { return datadir.ToSnapDir(d.Data) }
func (d Directory) database() string { return datadir.ToBackendFileName(d.Data) }
func (d Directory) wal() string      { return cmp.Or(d.WAL, datadir.ToWALDir(d.Data)) }

// segments returns the names of the WAL's files, oldest first.
func (d Directory) segments() ([]string, error) {
	return list(d.wal(), isSegment)
}

// lock locks the data directory against other saves and restores until the result is closed. how is syscall.LOCK_SH or
// syscall.LOCK_EX.
func (d Directory) lock(how int) (*os.File, error) {
	dir, err := os.Open(d.Data)
	if err != nil {
		return nil, explainAccess(err)
	}

	// Other errors are ignored, because some network file systems lock no directories.
	if errors.Is(syscall.Flock(int(dir.Fd()), how|syscall.LOCK_NB), syscall.EWOULDBLOCK) {
		dir.Close()
		return nil, d.busy()
	}
	return dir, nil
}

func (d Directory) busy() error {
	return fmt.Errorf("another save or restore is using %s: wait until it has ended", d.Data)
}

// lockDatabase keeps the member from opening the database at path until the result is closed. It fails if the member
// has opened it already. It returns nil if there is no database.
func lockDatabase(path string) (*os.File, error) {
	file, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, explainAccess(err)
	}

	if err := syscall.Flock(int(file.Fd()), syscall.LOCK_SH|syscall.LOCK_NB); err != nil {
		file.Close()
		if errors.Is(err, syscall.EWOULDBLOCK) {
			return nil, running(path)
		}
		return nil, fmt.Errorf("cannot tell whether the member runs: lock %s: %w: use a file system with locks", path, err)
	}
	return file, nil
}

func running(locked string) error {
	return fmt.Errorf("%w, because %s is locked: stop it, and keep it from restarting", errRunning, locked)
}

// explainAccess adds advice to an error about the member's files.
func explainAccess(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w: run this as root, or as the member's user", err)
	}
	return err
}

// list returns the sorted names in dir that match. A missing directory has none.
func list(dir string, match func(name string) bool) (names []string, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, explainAccess(err)
	}

	for _, e := range entries {
		names = append(names, e.Name())
	}
	return slices.DeleteFunc(names, func(name string) bool { return !match(name) }), nil
}

func exists(path ...string) bool {
	_, err := os.Lstat(filepath.Join(path...))
	return err == nil
}
