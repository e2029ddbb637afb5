package ordered

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/raftdv/dv/barrier"
)

const (
	// progressReports is how often per TransferTimeout a snapshot's writer reports its progress and
	// checks whether the snapshot is still needed.
	progressReports = 100
	// maxSnapshotWriters bounds the goroutines that write snapshots, including those that hang.
	maxSnapshotWriters = barrier.MaxMembers
)

var errConcurrentReceive = errors.New("ordered: concurrent calls of Receive; " +
	"with Snapshot and Restore, one goroutine must receive and apply all events")

// Receive returns the next event, blocking until one is available or ctx is done. Each event is
// returned to exactly one caller.
//
// If GroupConfig.Snapshot is set, Receive also calls Snapshot and Restore when they are due, and
// does not interrupt them when ctx is done. The application must then apply each event before it
// calls Receive again. A concurrent call fails.
//
// After Close, Receive returns the remaining events up to the first one that was kept on disk, and
// then ErrClosed. If Restore fails, or if the disk fails so that events would be missing, the group
// closes itself, and Receive returns an error that wraps both ErrClosed and the cause.
func (g *Group) Receive(ctx context.Context) (Event, error) {
	if g.cfg.Snapshot != nil {
		if !g.receiving.CompareAndSwap(false, true) {
			return Event{}, errConcurrentReceive
		}
		defer g.receiving.Store(false)
	}

	for {
		e, drained, err := g.events.take(ctx)
		if drained {
			// Lift the back-pressure now instead of at the next heartbeat.
			g.loop.input(input{kind: inputTick})
		}

		switch {
		case e.Large != nil:
			e.Large.f, err = g.spool.take(e.Large.file.name)
			if err == nil {
				return e, nil
			}
			err = fmt.Errorf("open large message: %w", err)
		case e.callback == nil:
			return e, err
		case e.callback.upload != 0:
			g.snapshot(e.callback.upload)
		default:
			err = g.restore(e.callback.restore)
		}

		if err != nil {
			// The application has missed an event, so it must not see any later one.
			g.fail(err)
			return Event{}, g.events.discard()
		}
		g.loop.post(func(Instant) { g.service.callbackDone() })
	}
}

// snapshot captures the application's state for an upload, and starts to write it to the spool.
func (g *Group) snapshot(id uint64) {
	var reportedAt time.Time
	progress := func() error {
		if time.Since(reportedAt) < g.cfg.TransferTimeout/progressReports {
			return nil
		}
		reportedAt = time.Now()
		return g.loop.do(func(now Instant) error { return g.service.snapshotProgress(now, id) })
	}
	if err := progress(); err != nil {
		return // The upload ended while the callback was queued.
	}

	finish := func(file spoolFile, err error) {
		g.snapshotWriters.Add(-1)
		g.loop.post(func(now Instant) { g.service.snapshotWritten(now, id, file, err) })
	}
	if writers := g.snapshotWriters.Add(1); writers > maxSnapshotWriters {
		finish(spoolFile{}, fmt.Errorf("%d earlier snapshots are still being written", maxSnapshotWriters))
		return
	}

	g.log.Info("taking a snapshot for joining members")
	write := g.cfg.Snapshot()
	if write == nil {
		write = func(io.Writer) error { return errors.New("GroupConfig.Snapshot returned nil") }
	}
	go func() { finish(g.spool.create(progress, write)) }()
}

func (g *Group) restore(file spoolFile) error {
	f, err := g.spool.take(file.name)
	if err != nil {
		return fmt.Errorf("open snapshot: %w", err)
	}
	defer func() { _ = closeAndRemove(f) }() // The file is only read.

	g.log.Info("restoring the group's state", "bytes", file.size)
	if err := g.cfg.Restore(bufio.NewReaderSize(f, spoolBuffer)); err != nil {
		return fmt.Errorf("restore snapshot: %w", err)
	}
	return nil
}

// fail closes the group because of an error, unless it is closed already. It does not wait.
func (g *Group) fail(cause error) {
	if first := g.events.close(fmt.Errorf("%w: %w", ErrClosed, cause)); first {
		g.log.Error("leaving the group; correct the error and restart the member", "error", cause)
		// Close waits for the goroutine that processes inputs, which may be the caller.
		go g.Close()
	}
}
