package transport

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/time/rate"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// probeFile is written in Config.LogDir to probe the disk. etcd ignores files with this suffix in
// its WAL directory.
const probeFile = "dv-probe.tmp"

// probeLogInterval is the minimum time between two warnings about failed probes.
const probeLogInterval = time.Minute

// A diskProber finds out whether the disk of raft's log responds.
type diskProber struct {
	*env
	driver    *driver
	disk      *diskMeter
	requested chan struct{} // signaled when the engine requests a probe
}

// run writes a small file whenever the engine asks whether the local disk still responds. It
// has its own goroutine because such a probe blocks for as long as the disk does.
func (dp *diskProber) run() {
	// The file stays between the probes, so that a copy of the directory does not see it vanish.
	path := filepath.Join(dp.cfg.LogDir, probeFile)
	if dp.cfg.LogDir != "" {
		defer os.Remove(path)
	}

	warning := rate.Sometimes{Interval: probeLogInterval}
	for chans.Await(dp.ctx, dp.requested) {
		// An error is a response too. The arbiter asks only whether the disk hangs.
		dp.disk.begin(probeWriter)
		err := writeAndSync(path)
		dp.disk.end(probeWriter, err == nil)
		if !dp.inEtcd() {
			dp.disk.noteProbe(err) // In etcd, a test write shows whether the log still works.
		}
		dp.driver.input(func(e *engine.Engine, now endpoint.Instant) { e.DiskProbed(now) })

		if err != nil {
			warning.Do(func() {
				dp.lg.Warn("disk probe failed; check the directory's free space and permissions",
					dp.idField(), slog.Any("error", err))
			})
		}
	}
}

// writeAndSync writes the first byte of a file, and syncs it as etcd syncs its log.
// A sync alone would return at once on a frozen file system.
func writeAndSync(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, fileutil.PrivateFileMode)
	if err != nil {
		return err
	}

	_, err = f.Write([]byte{0})
	if err == nil {
		err = fileutil.Fdatasync(f)
	}
	return errors.Join(err, f.Close())
}
