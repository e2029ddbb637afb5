package ordered

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

const (
	// progressReports is how often per TransferTimeout an archive's writer reports its progress and
	// checks whether the archive is still needed.
	progressReports = 100
	// maxArchiveWriters bounds the goroutines that write archives, including those that hang.
	maxArchiveWriters = viewchange.MaxMembers
)

var errConcurrentReceive = errors.New("ordered: concurrent calls of Receive; " +
	"with Snapshot or Answer, one goroutine must receive and apply all events")

// Receive returns the next event, blocking until one is available or ctx is done. Each event is
// returned to exactly one caller.
//
// Receive also calls the functions Snapshot, Restore and Answer of Config when they are due, and
// does not interrupt them when ctx is done. An application that sets any of them must apply each event
// before it calls Receive again. A concurrent call then fails.
//
// After Close, Receive returns the remaining events up to the first one that was kept on disk, and
// then ErrClosed. If Restore fails, or if the disk fails so that events would be missing, the group
// closes itself, and Receive returns an error that wraps both ErrClosed and the cause.
//
// To stay in the view while Config.MaxEvents events wait, the application must receive at least about two
// events per StallAfter, or with more than four sending members, one event for every two senders.
func (g *Group) Receive(ctx context.Context) (Event, error) {
	if g.cfg.Snapshot != nil || g.cfg.Answer != nil {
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
		case err != nil:
			return Event{}, err
		case e.Large != nil:
			// The history shares the event's Large, so the application gets its own.
			e.Large = &Large{file: e.Large.file}
			e.Large.r, err = g.takeFile(e.Large.file)
			if err == nil {
				return e.export(), nil
			}
			err = fmt.Errorf("open large message: %w", err)
		case e.query != nil:
			g.answer(e)
		case e.callback != nil:
			err = g.call(e.callback)
		default:
			return e.export(), nil
		}

		if err != nil {
			// The application has missed an event, so it must not see any later one.
			g.fail(err)
			return Event{}, g.events.discard()
		}
	}
}

// takeFile opens the file of an event, and drops the event's reference to it.
func (g *Group) takeFile(file spoolFile) (spoolReader, error) {
	r, err := g.spool.open(file)
	g.loop.post(func(endpoint.Instant) { g.service.files.release(file.name) })
	return r, err
}

// call runs a callback.
func (g *Group) call(c *callback) error {
	switch c.kind {
	case callRestore:
		if err := g.restore(c.snapshot.file); err != nil {
			return err
		}
	case callSnapshotForDonor:
		g.writeArchive(c.archive, g.snapshot)
	case callSnapshotForLog:
		g.snapshotForLog(c.snapshot.version)
	}

	g.loop.post(func(endpoint.Instant) { g.service.replica.callbackDone(c) })
	return nil
}

// snapshot captures the application's state, and returns the function that writes it.
func (g *Group) snapshot() func(io.Writer) error {
	g.log.Info("taking a snapshot")
	if write := g.cfg.Snapshot(); write != nil {
		return write
	}
	return func(io.Writer) error { return errors.New("Config.Snapshot returned nil") }
}

// snapshotForLog captures the application's state, which has the version v, and starts to store it.
func (g *Group) snapshotForLog(v version) {
	if g.events.err() != nil {
		return
	}

	write := g.snapshot()
	go func() {
		file, err := g.spool.create(true, func() error { return nil }, write)
		taken := snapshot{version: v, file: file}
		g.loop.post(func(endpoint.Instant) { g.service.replica.logSnapshotWritten(taken, err) })
	}()
}

// writeArchive starts to write an archive to the spool. It calls capture for a new snapshot, unless
// capture is nil. It must not be called by the goroutine that processes inputs.
func (g *Group) writeArchive(a *archive, capture func() func(io.Writer) error) {
	var reportedAt time.Time
	progress := func() error {
		if time.Since(reportedAt) < g.cfg.TransferTimeout/progressReports {
			return nil
		}
		reportedAt = time.Now()
		return g.loop.do(func(now endpoint.Instant) error { return g.service.donor.archiveProgress(now, a) })
	}

	var indexSize int64
	finish := func(file spoolFile, err error) {
		g.archiveWriters.Add(-1)
		g.loop.post(func(now endpoint.Instant) { g.service.donor.archiveWritten(now, a, file, indexSize, err) })
	}
	if writers := g.archiveWriters.Add(1); writers > maxArchiveWriters {
		finish(spoolFile{}, fmt.Errorf("%d earlier snapshots are still being written", maxArchiveWriters))
		return
	}
	if err := progress(); err != nil {
		finish(spoolFile{}, err) // The upload ended while the callback was queued.
		return
	}

	var state func(io.Writer) error
	if capture != nil {
		state = capture()
	}
	write := func(w io.Writer) (err error) {
		indexSize, err = a.write(w, state, g.spool.copy)
		return err
	}
	go func() { finish(g.spool.create(false, progress, write)) }()
}

func (g *Group) restore(file spoolFile) error {
	r, err := g.takeFile(file)
	if err != nil {
		return fmt.Errorf("open snapshot: %w", err)
	}
	defer r.Close()

	g.log.Info("restoring the group's state", "bytes", file.size)
	if err := g.cfg.Restore(bufio.NewReaderSize(r, spoolBuffer)); err != nil {
		return fmt.Errorf("restore snapshot: %w; correct that, and restart the member on the same directory", err)
	}
	return nil
}
