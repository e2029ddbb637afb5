package storm

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// lockFile is locked while a process writes results to its directory.
const lockFile = "lock"

// ErrLocked is returned if another process is writing results to the directory.
var ErrLocked = errors.New("directory is in use by another process")

// lock takes an exclusive lock on dir. The lock also excludes other machines if the file system
// supports that, and is released when the process exits.
func lock(dir string) (unlock func(), err error) {
	f, err := os.OpenFile(filepath.Join(dir, lockFile), os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return nil, err
	}
	err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	switch {
	case errors.Is(err, unix.EWOULDBLOCK):
		err = fmt.Errorf("%s: %w: wait for it to finish, or use a different directory", dir, ErrLocked)
	case errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EOPNOTSUPP):
		err = nil // the file system does not support locks
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return func() { f.Close() }, nil
}
