package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

const (
	// entryOverhead is about what an entry takes in memory besides its data.
	entryOverhead = 128
	// maxBacklog limits the growth of the log while a snapshot is written, in multiples of Config.SnapshotAfter.
	maxBacklog = 16
	// One in keptShare of the entries that a snapshot replaces stays in memory, for followers that are slightly behind.
	keptShare = 4
)

// run is the loop. It returns when the replica has stopped, or with the error that must stop it.
func (r *Replica[R]) run() error {
	for r.ctx.Err() == nil {
		if r.saving == nil && r.unsaved >= r.cfg.SnapshotAfter {
			r.beginSave()
		}

		ready := r.node.Ready()
		var saved <-chan struct{}
		if r.saving != nil {
			saved = r.saving.done
			if r.unsaved/maxBacklog >= r.cfg.SnapshotAfter {
				ready = nil
			}
		}

		var err error
		select {
		case rd := <-ready:
			err = r.handle(&rd)
		case <-saved:
			err = r.finishSave()
		case <-r.node.Done():
			r.cancel(withRemedy(r.node.Err())) // The Node has logged it.
		case <-r.ctx.Done():
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// handle stores and applies a Ready. It wakes the callers before Advance, so that their next commands can share the
// next write.
func (r *Replica[R]) handle(rd *raft.Ready) error {
	if r.votesWithoutLog(rd) {
		return errNoLog
	}
	if rd.SoftState != nil {
		r.leader.Store(rd.Lead)
	}
	r.reads = append(r.reads, rd.ReadStates...)

	early := appliesBeforeWrite(rd)
	if err := r.apply(rd.CommittedEntries[:early]); err != nil {
		return err
	}

	received := !raft.IsEmptySnap(rd.Snapshot)
	if received {
		r.cancelSave()
	}
	if err := r.storage.save(rd); err != nil {
		return err
	}
	if received {
		if err := r.restore(); err != nil {
			return err
		}
	}

	if err := r.apply(rd.CommittedEntries[early:]); err != nil {
		return err
	}
	r.node.Advance()
	return nil
}

// votesWithoutLog reports whether rd would cast the vote of a member that has no log. A new member never does, because
// it is a learner until it has caught up. A voter that has lost its directory could elect a leader that lacks
// acknowledged commands.
func (r *Replica[R]) votesWithoutLog(rd *raft.Ready) bool {
	if rd.GetVote() == raft.None || len(rd.Entries) > 0 || !raft.IsEmptySnap(rd.Snapshot) {
		return false
	}
	last, _ := r.storage.LastIndex() // It never fails.
	return last == 0
}

// appliesBeforeWrite returns how many of the committed entries of rd need not wait for its write: those that are stored
// already, up to the first change of members. They leave no trace that would outlast a crash.
func appliesBeforeWrite(rd *raft.Ready) int {
	if !raft.IsEmptySnap(rd.Snapshot) {
		return 0
	}
	for i, e := range rd.CommittedEntries {
		stored := len(rd.Entries) == 0 || e.GetIndex() < rd.Entries[0].GetIndex()
		if !stored || e.GetType() != raftpb.EntryNormal {
			return i
		}
	}
	return len(rd.CommittedEntries)
}

// apply applies committed entries, and completes the requests that have waited for them.
func (r *Replica[R]) apply(entries []*raftpb.Entry) error {
	if len(entries) > 0 {
		r.mu.Lock()
		defer r.mu.Unlock()
	}

	for _, e := range entries {
		switch {
		case hasCommand(e):
			id, command, err := decodeCommand(e)
			if err != nil {
				return err
			}
			r.requests.complete(id, outcome[R]{result: r.machine.Apply(command)})
		case e.GetType() != raftpb.EntryNormal:
			if err := r.applyChange(e); err != nil {
				return err
			}
		}
		r.applied = e.GetIndex()
		r.unsaved += int64(len(e.GetData())) + entryOverhead
	}

	r.reads = slices.DeleteFunc(r.reads, func(s raft.ReadState) bool {
		if s.Index > r.applied {
			return false
		}
		r.requests.complete(binary.LittleEndian.Uint64(s.RequestCtx), outcome[R]{})
		return true
	})
	return nil
}

// restore replaces the state with the current snapshot.
func (r *Replica[R]) restore() error {
	r.mu.Lock()
	defer r.mu.Unlock()

	if err := r.storage.restore(r.ctx, r.machine.Restore); err != nil {
		if r.node != nil {
			r.fail(err) // No read may get the lock first, and see a part of a state.
		}
		return err
	}
	r.conf = r.storage.meta.GetConfState()
	r.applied = r.storage.meta.GetIndex()
	r.unsaved = 0
	return nil
}

// A saving is a snapshot of this member's state that a goroutine is writing.
type saving struct {
	meta   *raftpb.SnapshotMetadata
	cancel context.CancelFunc
	done   chan struct{} // closed when id or err is set
	id     uint64
	err    error
}

func (r *Replica[R]) beginSave() {
	term, _ := r.storage.Term(r.applied) // The entry was applied after the last compaction.
	ctx, cancel := context.WithCancel(r.ctx)
	s := &saving{
		meta:   &raftpb.SnapshotMetadata{Index: new(r.applied), Term: new(term), ConfState: r.conf},
		cancel: cancel,
		done:   make(chan struct{}),
	}
	r.saving = s
	r.unsaved = 0

	r.mu.Lock()
	write := r.machine.Save()
	r.mu.Unlock()

	go func() {
		defer close(s.done)
		defer cancel()
		s.id, s.err = writeSnapshot(ctx, r.cfg.Disk, s.meta, write)
	}()
}

// finishSave makes the snapshot that has been written the current one, and compacts the log.
func (r *Replica[R]) finishSave() error {
	s := r.saving
	r.saving = nil
	if s.err != nil {
		return fmt.Errorf("save the state machine: %w", s.err)
	}

	index := s.meta.GetIndex()
	kept := (index - r.storage.meta.GetIndex()) / keptShare
	if err := r.storage.adopt(s.id, s.meta); err != nil {
		return err
	}

	err := r.storage.Compact(r.node.Compactable(index - kept))
	if errors.Is(err, raft.ErrCompacted) {
		return nil
	}
	return err
}

// cancelSave discards the snapshot that is being written, if any.
func (r *Replica[R]) cancelSave() {
	s := r.saving
	if s == nil {
		return
	}
	r.saving = nil

	s.cancel()
	<-s.done
	if s.err == nil {
		r.storage.remove(snapshotName(s.id))
	}
}
