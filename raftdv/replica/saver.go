package replica

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/chans"
)

const (
	// maxUnsaved limits the log after the current snapshot, in multiples of Config.SnapshotAfter. At that size the
	// applier waits for the next snapshot, and the replica stops if that fails.
	maxUnsaved = 16
	// The delay after a failed snapshot doubles from minSaveDelay to maxSaveDelay.
	minSaveDelay = time.Second
	maxSaveDelay = time.Minute
)

// A saver is the applier's state for writing snapshots.
type saver struct {
	// unsaved is the size of the entries that were applied after the current snapshot.
	unsaved int64
	// checkpointDue is set while the current snapshot has a state that a DurableMachine has too.
	checkpointDue bool

	// forLog writes the snapshots that replace entries. Those of a DurableMachine are checkpoints, which must not wait
	// for the spools that forReaders writes.
	forLog, forReaders slot

	// Any goroutine may read these. writing is set while the function of Save runs, and written counts all its bytes.
	writing atomic.Bool
	written atomic.Int64
}

// A slot writes one snapshot at a time, on a goroutine of its own.
type slot struct {
	done   chan struct{} // nil unless a snapshot is being written; closed when err is set
	err    error
	cancel context.CancelFunc
	covers int64 // the part of saver.unsaved that the snapshot replaces

	delay time.Duration    // after the last failure, or 0
	retry <-chan time.Time // not nil during that delay
}

// restored records that a received snapshot has become the current one.
func (s *saver) restored(durable bool) {
	s.unsaved = 0
	s.checkpointDue = durable
}

// saveIfDue begins the snapshots that the log and readers need. If the log is at its limit, it waits for one.
func (a *applier[R]) saveIfDue() {
	// The configuration at the machine's index is not known before the applier has got there.
	if a.at.index < a.loaded || a.at.index == 0 {
		return
	}

	s := &a.saver
	a.poll(&s.forLog)
	for s.unsaved/maxUnsaved >= a.cfg.SnapshotAfter && a.ctx.Err() == nil {
		a.saveAtLimit()
	}

	// The demand is read last, because a Save that has just ended may have met it.
	logIsFree, spoolIsFree := a.poll(&s.forLog), a.poll(&s.forReaders)
	awaited, damaged := a.storage.copies.demand()
	if awaited && a.durable != nil && spoolIsFree {
		a.beginSave(&s.forReaders)
	}

	isDue := s.unsaved >= a.cfg.SnapshotAfter || s.checkpointDue || damaged
	if logIsFree && (isDue || (awaited && a.durable == nil)) {
		a.beginSave(&s.forLog)
	}
}

// poll takes what has happened in s, and reports whether it can begin a snapshot.
func (a *applier[R]) poll(s *slot) (isFree bool) {
	select {
	case <-s.done:
		_ = a.finishSave(s) // It has been logged.
	case <-s.retry:
		s.retry = nil
	default:
	}
	return s.done == nil && s.retry == nil
}

// saveAtLimit waits for the snapshot that is being written, or else for a last attempt.
func (a *applier[R]) saveAtLimit() {
	s := &a.saver.forLog
	isLast := s.done == nil
	if isLast {
		a.beginSave(s)
	}

	a.activity.Store(&awaitingSave)
	if !chans.Await(a.ctx, s.done) {
		return
	}
	if err := a.finishSave(s); err != nil && isLast {
		a.fail(fmt.Errorf("the log has reached %d times Config.SnapshotAfter without a snapshot: %w", maxUnsaved, err))
	}
}

// beginSave begins a snapshot in s, unless the replica stops.
func (a *applier[R]) beginSave(s *slot) {
	isSpool := s == &a.saver.forReaders
	var write func(io.Writer) error
	if isSpool || a.durable == nil {
		a.watchdog.wake()
		a.call(func() (err error) {
			a.activity.Store(&inSave)
			write, err = capture(a.machine)
			return err
		})
		if write == nil {
			return
		}
		write = a.saver.count(write)
		a.watchdog.wake()
	}

	ctx, cancel := context.WithCancel(a.ctx)
	done := make(chan struct{})
	*s = slot{done: done, cancel: cancel, covers: a.saver.unsaved, delay: s.delay}
	meta := &raftpb.SnapshotMetadata{Index: new(a.at.index), Term: new(a.at.term), ConfState: a.conf}

	go func() {
		defer close(done)
		defer cancel()
		s.err = a.save(ctx, meta, write, isSpool)
	}()
}

// save writes a snapshot, and makes it the spool or the current one.
func (r *Replica[R]) save(ctx context.Context, meta *raftpb.SnapshotMetadata, write func(io.Writer) error, spool bool) error {
	began := time.Now()
	s, err := writeSnapshot(ctx, r.cfg.Disk, meta, write)
	if err == nil && spool {
		r.storage.copies.setSpool(s)
	} else if err == nil {
		err = r.passToLoop(ctx, s)
	}

	if ctx.Err() != nil {
		return ctx.Err()
	}
	if write != nil {
		r.metrics.observeSave(time.Since(began), err)
		r.storage.copies.saved(err)
	}
	return err
}

// finishSave takes the result of the snapshot in s, which has ended.
func (a *applier[R]) finishSave(s *slot) error {
	s.done = nil
	switch {
	case a.ctx.Err() != nil:
	case s.err != nil:
		s.delay = min(max(2*s.delay, minSaveDelay), maxSaveDelay)
		s.retry = time.After(s.delay)
		a.logger.Error("a snapshot has failed, and will be tried again; the member stops if its log reaches the limit first",
			slog.Duration("delay", s.delay), slog.Int64("log-bytes", a.saver.unsaved),
			slog.Int64("limit", maxUnsaved*a.cfg.SnapshotAfter), slog.Any("error", s.err))
	case s == &a.saver.forLog:
		a.saver.unsaved -= s.covers
		a.saver.checkpointDue = false
		fallthrough
	default:
		s.delay = 0
	}
	return s.err
}

// cancelSaves ends the snapshots that are being written.
func (a *applier[R]) cancelSaves() {
	for _, s := range []*slot{&a.saver.forLog, &a.saver.forReaders} {
		if s.done != nil {
			a.activity.Store(&awaitingSave)
			s.cancel()
			<-s.done
			s.done = nil
		}
	}
}

// count returns a function that calls write, and shows its progress.
func (s *saver) count(write func(io.Writer) error) func(io.Writer) error {
	return func(w io.Writer) error {
		s.writing.Store(true)
		defer s.writing.Store(false)
		return write(countingWriter{Writer: w, count: &s.written})
	}
}

type countingWriter struct {
	io.Writer
	count *atomic.Int64
}

func (w countingWriter) Write(p []byte) (int, error) {
	n, err := w.Writer.Write(p)
	w.count.Add(int64(n))
	return n, err
}
