package fault

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"go.uber.org/zap"

	"go.etcd.io/etcd/etcdutl/v3/snapshot"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// copyAttempts bounds how often CopyDataDir starts over. A system call that was in progress when the member was paused
// may still rename a file, which makes a copy fail.
const copyAttempts = 10

// A Backup is a saved state of a member. It is stored in the member's directory, outside its data directory.
type Backup struct {
	// Path is the snapshot file or the copied data directory.
	Path  string
	write func(to *cluster.Member) error
}

// SaveSnapshot saves the database of the running member m, like "etcdctl snapshot save". Restoring the backup is like
// "etcdutl snapshot restore" with the flags of cluster c. The restored directory has the original member ID and cluster
// ID only if the membership has never changed.
func SaveSnapshot(ctx context.Context, c *cluster.Cluster, m *cluster.Member) (*Backup, error) {
	client, err := m.Client()
	if err != nil {
		return nil, err
	}
	defer client.Close()
	stream, err := client.SnapshotWithVersion(ctx)
	if err != nil {
		return nil, fmt.Errorf("save a snapshot of %s: %w", m.Name, err)
	}
	defer stream.Snapshot.Close()
	file, err := os.CreateTemp(m.Dir, "snapshot-")
	if err != nil {
		return nil, err
	}
	_, err = io.Copy(file, stream.Snapshot)
	if err := errors.Join(err, file.Close()); err != nil {
		return nil, fmt.Errorf("save a snapshot of %s: %w", m.Name, err)
	}
	return OpenSnapshot(c, file.Name()), nil
}

// OpenSnapshot returns the backup in a file that "etcdctl snapshot save" has written. It is restored like the result
// of SaveSnapshot.
func OpenSnapshot(c *cluster.Cluster, path string) *Backup {
	restore := func(to *cluster.Member) error {
		members, token := c.Bootstrap()
		return snapshot.NewV3(zap.NewNop()).Restore(snapshot.RestoreConfig{
			SnapshotPath:        path,
			Name:                to.Name,
			OutputDataDir:       to.DataDir(),
			PeerURLs:            []string{to.PeerURL},
			InitialCluster:      members,
			InitialClusterToken: token,
		})
	}
	return &Backup{Path: path, write: restore}
}

// CopyDataDir copies the data directory of m, like a snapshot of its volume. A running member is paused during the copy.
func CopyDataDir(ctx context.Context, m *cluster.Member) (_ *Backup, err error) {
	if m.Pid() != 0 {
		defer func() { err = errors.Join(err, m.Resume()) }()
		if err := errors.Join(m.Pause(), m.WaitPaused(ctx)); err != nil {
			return nil, err
		}
	}
	dir, err := os.MkdirTemp(m.Dir, "copy-")
	if err != nil {
		return nil, err
	}
	for range copyAttempts {
		if err = errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(m.DataDir()))); err == nil {
			return &Backup{Path: dir, write: func(to *cluster.Member) error { return os.CopyFS(to.DataDir(), os.DirFS(dir)) }}, nil
		}
	}
	return nil, fmt.Errorf("copy the data directory of %s: %w", m.Name, err)
}

// Restore kills m if it is running, and replaces the contents of its data directory with the backup. It does not
// restart m.
func (b *Backup) Restore(m *cluster.Member) error {
	m.Kill()
	// The directory itself is kept, because it may be a mount point.
	entries, err := os.ReadDir(m.DataDir())
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	for _, e := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(m.DataDir(), e.Name())))
	}
	if err == nil {
		err = b.write(m)
	}
	if err != nil {
		return fmt.Errorf("restore %s from %s: %w", m.Name, b.Path, err)
	}
	return nil
}

// RestoreInPlace is like Restore, but keeps the files member/dv-*, as an operator does who replaces only member/snap
// and member/wal.
func (b *Backup) RestoreInPlace(m *cluster.Member) error {
	m.Kill()
	dir := filepath.Join(m.DataDir(), "member")
	old := filepath.Join(m.Dir, "old-member")
	if err := os.Rename(dir, old); err != nil {
		return err
	}

	errs := []error{b.Restore(m)}
	kept, _ := fs.Glob(os.DirFS(old), "dv-*") // The pattern is valid.
	for _, name := range kept {
		errs = append(errs, os.Rename(filepath.Join(old, name), filepath.Join(dir, name)))
	}
	return errors.Join(append(errs, os.RemoveAll(old))...)
}

// Remove deletes the backup.
func (b *Backup) Remove() error { return os.RemoveAll(b.Path) }
