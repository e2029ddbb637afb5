package raftdv

import (
	"errors"
	"os"
	"path/filepath"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"

	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/ordered"
)

// probeFile is written in Config.LogDir to probe the disk. etcd ignores files with this suffix in
// its WAL directory.
const probeFile = "dv-probe.tmp"

// probeDisk runs the disk probes that the arbiter requests. It has its own goroutine because a
// probe blocks for as long as the disk does.
func (g *driver) probeDisk() {
	for {
		select {
		case <-g.probes:
		case <-g.t.ctx.Done():
			return
		}
		err := writeAndSync(filepath.Join(g.t.cfg.LogDir, probeFile))
		g.input(func(m *engine.Engine, now ordered.Instant) { m.DiskProbed(now) })
		if err != nil {
			g.t.lg.Warn("disk probe failed, so this member assumes that its disk is responsive; check the directory's free space and permissions",
				zap.String("local-member-id", g.t.ID.String()), zap.Error(err))
		}
	}
}

// writeAndSync writes a byte to a new file, syncs it as etcd syncs its log, and removes the file.
// A sync alone would return at once on a frozen file system.
func writeAndSync(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, fileutil.PrivateFileMode)
	if err != nil {
		return err
	}
	if _, err = f.Write([]byte{0}); err == nil {
		err = fileutil.Fdatasync(f)
	}
	return errors.Join(err, f.Close(), os.Remove(path))
}
