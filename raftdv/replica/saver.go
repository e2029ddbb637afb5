package replica

import (
	"context"
	"errors"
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

// A saver is the applier's state for writing snapshots, one at a time.
type saver struct {
	// unsaved is the size of the entries that were applied after the current snapshot.
	unsaved int64
	// checkpointDue is set while the current snapshot has a state that a DurableMachine has too.
	checkpointDue bool

	running *saving          // nil unless a snapshot is being written
	delay   time.Duration    // after the last failure, or 0
	retry   <-chan time.Time // not nil during that delay

	// Any goroutine may read these. writing is set while the function of Save runs, and written counts all its bytes.
	writing atomic.Bool
	written atomic.Int64
}

// A saving is a snapshot that a goroutine writes, and then passes to the loop.
type saving struct {
	spool  bool  // it is only for readers, and replaces no entries
	covers int64 // the part of saver.unsaved that it replaces otherwise
	cancel context.CancelFunc

	done chan struct{} // closed when err is set
	err  error
}

// done returns the channel of the running saving, or nil.
func (s *saver) done() <-chan struct{} {
	if s.running == nil {
		return nil
	}
	return s.running.done
}

// restored records that a received snapshot has become the current one.
func (s *saver) restored(durable bool) {
	s.unsaved = 0
	s.checkpointDue = durable
}

// saveIfDue begins a snapshot if the log or a reader needs one. If the log is at its limit, it waits for that.
func (a *applier[R]) saveIfDue() {
	s := &a.saver
	if chans.IsClosed(s.done()) {
		a.finishSave()
	}

	// The configuration at the machine's index is not known before the applier has got there.
	if a.at.index < a.loaded || a.at.index == 0 {
		return
	}

	for s.unsaved/maxUnsaved >= a.cfg.SnapshotAfter && a.ctx.Err() == nil {
		a.saveAtLimit()
	}

	select {
	case <-s.retry:
		s.retry = nil
	default:
	}
	if s.running != nil || s.retry != nil {
		return
	}

	switch {
	case a.storage.copies.isAwaited():
		a.beginSave(a.durable != nil)
	case s.unsaved >= a.cfg.SnapshotAfter || s.checkpointDue:
		a.beginSave(false)
	}
}

// saveAtLimit waits for the running saving, or else for a last attempt.
func (a *applier[R]) saveAtLimit() {
	isLast := a.saver.running == nil
	if isLast {
		a.beginSave(false)
	}

	a.activity.Store(&awaitingSave)
	if !chans.Await(a.ctx, a.saver.done()) {
		return
	}
	if err := a.finishSave(); err != nil && isLast {
		a.fail(fmt.Errorf("the log has reached %d times Config.SnapshotAfter without a snapshot: %w", maxUnsaved, err))
	}
}

// beginSave begins a spool, or else the next snapshot for the log, which is a checkpoint for a DurableMachine.
func (a *applier[R]) beginSave(spool bool) {
	var write func(io.Writer) error
	if spool || a.durable == nil {
		a.watchdog.wake()
		a.call(func() error {
			a.activity.Store(&inSave)
			if write = a.machine.Save(); write == nil {
				return errors.New("the state machine's Save has returned nil: return a function, even for an empty state")
			}
			return nil
		})
		if write == nil {
			return
		}
		write = a.saver.count(write)
		a.watchdog.wake()
	}

	ctx, cancel := context.WithCancel(a.ctx)
	s := &saving{spool: spool, covers: a.saver.unsaved, cancel: cancel, done: make(chan struct{})}
	a.saver.running = s
	meta := &raftpb.SnapshotMetadata{Index: new(a.at.index), Term: new(a.at.term), ConfState: a.conf}

	go func() {
		defer close(s.done)
		defer cancel()
		s.err = a.save(ctx, meta, write, spool)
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

// finishSave takes the result of the running saving, which has ended.
func (a *applier[R]) finishSave() error {
	s := &a.saver
	ended := s.running
	s.running = nil

	switch {
	case a.ctx.Err() != nil:
	case ended.err != nil:
		s.delay = min(max(2*s.delay, minSaveDelay), maxSaveDelay)
		s.retry = time.After(s.delay)
		a.logger.Error("a snapshot has failed, and will be tried again; the member stops if its log reaches the limit first",
			slog.Duration("delay", s.delay), slog.Int64("log-bytes", s.unsaved),
			slog.Int64("limit", maxUnsaved*a.cfg.SnapshotAfter), slog.Any("error", ended.err))
	case ended.spool:
		s.delay = 0
	default:
		s.delay = 0
		s.unsaved -= ended.covers
		s.checkpointDue = false
	}
	return ended.err
}

// cancelSave ends the running saving, if there is one.
func (a *applier[R]) cancelSave() {
	if s := a.saver.running; s != nil {
		a.activity.Store(&awaitingSave)
		s.cancel()
		<-s.done
		a.saver.running = nil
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
