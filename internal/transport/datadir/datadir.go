package datadir

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"

	"github.com/raftdv/dv/internal/base/durable"
)

// Lock creates dir if necessary, and locks it until the returned file is closed.
func Lock(dir string) (*fileutil.LockedFile, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create Config.Dir: %w", err)
	}
	lock, err := fileutil.TryLockFile(filepath.Join(dir, "dv-lock"), os.O_WRONLY|os.O_CREATE, fileutil.PrivateFileMode)
	if errors.Is(err, fileutil.ErrLocked) {
		return nil, fmt.Errorf("Config.Dir %s is in use by a running member: stop that member, or give each member its own directory", dir)
	} else if err != nil {
		return nil, fmt.Errorf("lock Config.Dir: %w", err)
	}
	return lock, nil
}

// IncarnationFile is the name of the file for NextIncarnation.
const IncarnationFile = "dv-incarnation"

// NextIncarnation returns the incarnation of a process that starts at now, and stores it in file. If
// the file cannot be read or written, it uses the clock alone, because the next process would reuse
// a number derived from the file. If the clock has been set back, peers accept the lower number as
// soon as this process responds at its URL.
func NextIncarnation(file string, now time.Time, lg *slog.Logger) uint64 {
	n, err := durable.NextIncarnation(file, now)
	if err == nil {
		return n
	}

	lg.Warn("cannot use the incarnation file, which numbers this member's restarts; deriving the number from the clock",
		slog.Any("error", err))
	_ = durable.Remove(file) // If the file was corrupt, the next start writes a new one.
	return durable.ClockIncarnation(now)
}
