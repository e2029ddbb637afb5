package transport

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/base/durable"
	"github.com/raftdv/dv/internal/base/format"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// This file contains the transport's disk I/O. docs/contributing/formats.md lists the files.
// Received snapshots are saved through Transport.Snapshotter.

// viewRetry is the delay before a failed write of Config.ViewFile is retried.
const viewRetry = time.Second

// stateFiles reads and writes the transport's files. The engine requests writes through the
// channels, and the goroutine run performs them.
type stateFiles struct {
	*env
	driver *driver

	viewState     chan []byte // the newest unwritten contents of Config.ViewFile
	peerPositions chan []byte // the newest unwritten contents of Config.PeerPositionsFile
	// window holds the unwritten content of Config.WindowFile. The engine awaits each write before the next.
	window chan engine.Window

	viewErr error // result of the last write of the view state; guarded by driver.mu

	// These are set before run starts if a later release has written Config.PeerPositionsFile or Config.WindowFile.
	laterPositions bool
	laterWindow    bool
}

// replace puts b into c, which has capacity one, discarding any older value. It does nothing if b
// is nil.
func replace(c chan []byte, b []byte) {
	if b == nil {
		return
	}

	// The send cannot block, because driver.mu admits one sender at a time.
	chans.Drain(c)
	c <- b
}

// run performs the requested writes, one at a time, until the transport stops.
func (sf *stateFiles) run() {
	for {
		select {
		case b := <-sf.viewState:
			sf.writeViewState(b)
		case b := <-sf.peerPositions:
			sf.writePeerPositions(b)
		case w := <-sf.window:
			sf.writeWindow(w)
		case <-sf.ctx.Done():
			return
		}
	}
}

// readViewState returns the contents of Config.ViewFile. If the file does not exist and the cluster
// has more than one member, it creates the file with the state of a new member.
func (sf *stateFiles) readViewState(cfg viewchange.Config) ([]byte, error) {
	file := sf.cfg.ViewFile
	if cfg.Epoch == 0 {
		return nil, errNoEpoch
	}

	saved, err := os.ReadFile(file)
	if err == nil {
		return saved, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf(
			"read view state (this member's votes on group membership): %w: make the file readable", err)
	}

	if len(cfg.Voters)+len(cfg.Outgoing)+len(cfg.Learners) == 1 {
		return nil, errAlone
	}

	saved, err = viewchange.InitialState(viewchange.Settings{
		Self:           sf.self(),
		Incarnation:    sf.incarnation,
		Config:         cfg,
		ExternalConfig: true,
		NewMember:      true,
	})
	if err != nil {
		return nil, err
	}

	if err := durable.Write(file, saved); err != nil {
		return nil, fmt.Errorf("persist initial view state: %w", err)
	}
	return saved, nil
}

// writeViewState writes Config.ViewFile, and retries until that succeeds or the transport stops. The
// engine publishes no vote that has not been saved.
func (sf *stateFiles) writeViewState(b []byte) {
	for {
		err := durable.Write(sf.cfg.ViewFile, b)
		sf.driver.input(func(e *engine.Engine, now endpoint.Instant) {
			sf.viewErr = err
			if err == nil {
				e.Saved(now)
			}
		})
		if err == nil {
			return
		}

		sf.lg.Error("failed to write the view state; this member cannot take part in view changes",
			sf.idField(), slog.Any("error", err), slog.Duration("again-in", viewRetry))
		if !chans.Await(sf.ctx, time.After(viewRetry)) {
			return
		}
	}
}

// readPeerPositions reads the peers' last known log positions from Config.PeerPositionsFile and
// passes them to the newly created engine.
func (sf *stateFiles) readPeerPositions() {
	file := sf.cfg.PeerPositionsFile
	if file == "" {
		return
	}

	saved, err := os.ReadFile(file)
	if err == nil {
		err = sf.driver.engine.Rollback.RestorePeerPositions(saved)
	}
	sf.laterPositions = errors.Is(err, format.ErrLater)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		sf.lg.Warn("failed to read the saved log positions of peers; "+
			"only running members can detect that a peer's disk was rolled back",
			sf.idField(), slog.String("file", file), slog.Any("error", err))
	}
}

// writePeerPositions saves the peers' log positions for the next process.
func (sf *stateFiles) writePeerPositions(b []byte) {
	if sf.cfg.PeerPositionsFile == "" || sf.laterPositions || b == nil {
		return
	}
	if err := durable.Write(sf.cfg.PeerPositionsFile, b); err != nil {
		sf.lg.Warn("failed to save the log positions of peers", sf.idField(), slog.Any("error", err))
	}
}

// flush saves the final log positions of the peers. Stop calls it after all goroutines have exited.
func (sf *stateFiles) flush() {
	sf.driver.mu.Lock()
	b := sf.driver.engine.Rollback.PeerPositions()
	sf.driver.mu.Unlock()

	sf.writePeerPositions(b)
}
