package jepsen

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/etcdutl/v3/snapshot"

	"github.com/raftdv/dv/integration/cluster"
)

const (
	// backupAge is how long the cluster keeps writing between a backup and its restoration.
	backupAge = time.Second
	// refusalTimeout is how long a restored member may neither serve nor exit before it is replaced.
	refusalTimeout = 20 * time.Second
)

// A backup saves the state of a running member at path. The function that it returns writes that state into the
// member's empty data directory.
type backup func(ctx context.Context, l *lab, h *host, path string) (restore func() error, err error)

// saveSnapshot does what "etcdctl snapshot save" and "etcdutl snapshot restore" do. The restored directory has the
// IDs of the member and its cluster only if the membership has never changed.
func saveSnapshot(ctx context.Context, l *lab, h *host, path string) (func() error, error) {
	ctx, cancel := context.WithTimeout(ctx, seeTimeout)
	defer cancel()
	stream, err := h.client.SnapshotWithVersion(ctx)
	if err != nil {
		return nil, err
	}
	defer stream.Snapshot.Close()
	db, err := io.ReadAll(stream.Snapshot)
	if err != nil {
		return nil, err
	}
	return func() error {
		members, token := l.cluster.Bootstrap()
		return snapshot.NewV3(zap.NewNop()).Restore(snapshot.RestoreConfig{
			SnapshotPath: path, Name: h.member.Name, OutputDataDir: h.member.DataDir(),
			PeerURLs: []string{h.member.PeerURL}, InitialCluster: members, InitialClusterToken: token,
		})
	}, os.WriteFile(path, db, 0o600)
}

// copyDirectory copies the data directory while the member is stopped, as a snapshot of its volume would.
func copyDirectory(ctx context.Context, _ *lab, h *host, path string) (func() error, error) {
	m := h.member
	if err := m.Pause(); err != nil {
		return nil, err
	}
	err := until(ctx, seeTimeout, func(context.Context) error { return stopped(m) })
	if err == nil {
		// A system call that was under way may still rename a file, which fails the copy.
		err = until(ctx, seeTimeout, func(context.Context) error {
			return errors.Join(os.RemoveAll(path), os.CopyFS(path, os.DirFS(m.DataDir())))
		})
	}
	return func() error { return os.CopyFS(m.DataDir(), os.DirFS(path)) }, errors.Join(err, m.Resume())
}

// restore restarts a follower from a backup while the other members keep running. The member may refuse to serve, and
// is then replaced, as an operator would replace it. If it serves, the checker of replicas compares its data.
func restore(save backup) strike {
	return func(ctx context.Context, l *lab, order []int) (string, healer, error) {
		i := follower(order)[0]
		m := l.hosts[i].member
		path := filepath.Join(m.Dir, "backup")
		defer os.RemoveAll(path)
		write, err := save(ctx, l, l.hosts[i], path)
		if err != nil {
			return "", nil, fmt.Errorf("back up %s: %w", m.Name, err)
		}
		sleep(ctx.Done(), backupAge)
		l.ended = []*cluster.Member{m}
		m.Kill()
		if err = l.hosts[i].disk.erase(); err == nil {
			err = write()
		}
		if err == nil {
			err = m.Start()
		}
		return m.Name + " was started from a backup", func(ctx context.Context) (string, error) {
			ready, cancel := context.WithTimeout(ctx, refusalTimeout)
			defer cancel()
			if m.WaitReady(ready) == nil {
				return "it serves", nil
			}
			seen := "it does not serve"
			if m.Pid() == 0 {
				seen = "it has exited"
			}
			return seen + ", and was replaced", l.replace(ctx, i)
		}, err
	}
}
