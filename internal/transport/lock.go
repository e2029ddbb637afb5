package transport

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
)

// LockDir creates a Network.Dir if necessary, and locks it until the returned file is closed.
func LockDir(dir string) (*fileutil.LockedFile, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create Network.Dir: %w", err)
	}
	lock, err := fileutil.TryLockFile(filepath.Join(dir, "dv-lock"), os.O_WRONLY|os.O_CREATE, fileutil.PrivateFileMode)
	if errors.Is(err, fileutil.ErrLocked) {
		return nil, fmt.Errorf("Network.Dir %s is in use by a running member: stop that member, or give each member its own directory", dir)
	} else if err != nil {
		return nil, fmt.Errorf("lock Network.Dir: %w", err)
	}
	return lock, nil
}
