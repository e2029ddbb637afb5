package backup

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/raftdv/dv/internal/base/durable"
	"github.com/raftdv/dv/internal/ops/dbdiff"
)

// ErrInvalidPath is wrapped by the errors for an Options.Path that cannot name a backup.
var ErrInvalidPath = errors.New("invalid destination")

// errDestination is wrapped by the errors that another member would not cure.
var errDestination = errors.New("cannot write the backup")

// A destination is a temporary file in the directory of the backup.
type destination struct {
	file *os.File
	dir  string
	name string // of the backup, or empty if it is to be generated
	keep int

	// The disk works during the download, one sync at a time, so that little remains for the last one.
	syncs    errgroup.Group
	unsynced int
}

// syncAfter is the number of bytes after which a sync begins, unless one is running.
const syncAfter = 16 << 20

// createDestination creates the temporary file for Options.Path and Options.Keep.
func createDestination(path string, keep int) (*destination, error) {
	d := &destination{dir: path, keep: keep}
	d.syncs.SetLimit(1)
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		d.dir, d.name = filepath.Dir(path), filepath.Base(path)
		if keep > 0 {
			return nil, fmt.Errorf("%w: --keep needs a directory, and %s is none: create it", ErrInvalidPath, path)
		}

		// Renaming would replace a device or a link, instead of writing through it.
		if info, err := os.Lstat(path); err == nil && !info.Mode().IsRegular() {
			return nil, fmt.Errorf("%w: %s is not a regular file: name a file or a directory", ErrInvalidPath, path)
		}
	}

	var err error
	d.file, err = os.CreateTemp(d.dir, "raftdv-backup-*.part")
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%w: the directory %s does not exist: create it", ErrInvalidPath, d.dir)
	case errors.Is(err, fs.ErrPermission):
		return nil, fmt.Errorf("%w: %w: name a directory that this user may write to", ErrInvalidPath, err)
	}
	return d, writeFailed(err)
}

func writeFailed(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w: make room, or name another destination", errDestination, err)
}

func (d *destination) Write(p []byte) (int, error) {
	n, err := d.file.Write(p)
	if d.unsynced += n; d.unsynced >= syncAfter && d.syncs.TryGo(d.file.Sync) {
		d.unsynced = 0
	}
	return n, writeFailed(err)
}

// reset discards what an earlier attempt has written.
func (d *destination) reset() error {
	written, err := d.file.Seek(0, io.SeekCurrent)
	if err == nil && written > 0 {
		_, err = d.file.Seek(0, io.SeekStart)
		err = errors.Join(err, d.file.Truncate(0))
	}
	return writeFailed(err)
}

// discard removes the temporary file, unless it has been published.
func (d *destination) discard() {
	d.file.Close()
	_ = os.Remove(d.file.Name())
	_ = d.syncs.Wait()
}

// A generated name is namePrefix, followed by the time in nameLayout. The names of a cluster thus sort by time.
const nameLayout = "20060102T150405.000Z.db"

func namePrefix(cluster string) string { return "etcd-" + cluster + "-" }

// publish makes the backup durable under its final name, which it returns.
func (d *destination) publish(cluster string, began time.Time) (string, error) {
	path := filepath.Join(d.dir, d.name)
	if d.name == "" {
		path = filepath.Join(d.dir, namePrefix(cluster)+began.UTC().Format(nameLayout))
	}

	if err := errors.Join(d.syncs.Wait(), d.file.Sync(), d.file.Close()); err != nil {
		return "", writeFailed(err)
	}
	if err := os.Rename(d.file.Name(), path); err != nil {
		return "", writeFailed(err)
	}
	if err := durable.SyncDir(d.dir); err != nil {
		return "", fmt.Errorf("%s is complete, but may not survive a crash: %w", path, err)
	}
	return path, nil
}

// prune removes the oldest backups with generated names, and returns an error for each that remains. It looks only at
// those from before the latest, so two runs cannot remove each other's. A cluster that has lost its data must not
// displace the backups that have it, so prune also keeps those with another cluster's ID, or with a higher revision.
func (d *destination) prune(latest *Result) (errs []error) {
	if d.keep == 0 {
		return nil
	}
	entries, err := os.ReadDir(d.dir)
	if err != nil {
		return []error{err}
	}

	older := slices.DeleteFunc(entries, func(e os.DirEntry) bool {
		rest, ok := strings.CutPrefix(e.Name(), namePrefix(latest.Cluster))
		_, err := time.Parse(nameLayout, rest)
		return !ok || err != nil || e.Name() >= filepath.Base(latest.Path)
	})
	for _, e := range older[:max(len(older)+1-d.keep, 0)] {
		if err := removeSuperseded(filepath.Join(d.dir, e.Name()), latest.Revision); err != nil {
			errs = append(errs, err)
		}
	}
	return errs
}

func removeSuperseded(path string, revision int64) error {
	file, err := dbdiff.Describe(path)
	if err != nil {
		return err
	}
	if file.Revision > revision {
		return fmt.Errorf("%s has revision %d, but the cluster only %d: find out whether it has lost its data",
			path, file.Revision, revision)
	}
	return os.Remove(path)
}
