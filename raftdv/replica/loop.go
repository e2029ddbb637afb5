package replica

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

const (
	// One in keptShare of the entries that a snapshot replaces stays in memory, for followers that are slightly behind.
	keptShare = 4
	// campaignDelay lets raft learn that the changes of members in the log have been replayed.
	campaignDelay = 10 * time.Millisecond
	// maxHandoff limits how long a leader's loop waits for a quick state machine.
	maxHandoff = time.Millisecond
)

// run is the loop, which stores raft's Readys and passes their committed entries to the applier. It returns when the
// replica has stopped, or with the error that must stop it.
func (r *Replica[R]) run() error {
	var replayed bool
	var campaign <-chan time.Time
	for r.ctx.Err() == nil {
		if !replayed && r.backlog.committed.Load() >= r.storage.log.state.Commit {
			replayed = true
			campaign = time.After(campaignDelay)
		}
		r.metrics.logBytes.Set(float64(r.storage.log.bytes()))

		var err error
		select {
		case rd := <-r.node.Ready():
			err = r.handle(&rd)
		case a := <-r.adoptions:
			err = r.adopt(a.snapshot)
			a.result <- err
		case <-campaign:
			r.campaignIfAlone()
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

// campaignIfAlone spares the only voter the election timeout. If raft ignores the call, its timer remains.
func (r *Replica[R]) campaignIfAlone() {
	if slices.Equal(r.conf.Load().GetVoters(), []uint64{uint64(r.cfg.ID)}) {
		_ = r.node.Campaign(r.ctx) // It fails only if the replica stops.
	}
}

// handle stores a Ready. The entries that need not wait for that go to the applier first, so that their callers' next
// commands can share the next write.
func (r *Replica[R]) handle(rd *raft.Ready) error {
	if r.votesWithoutLog(rd) {
		return errNoLog
	}
	r.leaders.observe(rd)

	early := appliesBeforeWrite(rd)
	r.handOff(rd.CommittedEntries[:early])

	// The Node delivers a ReadState no earlier than the entries up to its index. If all of those have been passed on,
	// the read need not wait for the write.
	reads := rd.ReadStates
	if early == len(rd.CommittedEntries) && raft.IsEmptySnap(rd.Snapshot) {
		r.readers.answer(reads)
		reads = nil
	}

	if err := r.storage.save(rd); err != nil {
		return err
	}
	last, _ := r.storage.LastIndex() // It never fails.
	r.admission.stored.Store(last)
	r.leaders.stored(last)

	if !raft.IsEmptySnap(rd.Snapshot) {
		if err := r.passSnapshot(); err != nil {
			return err
		}
	}
	if err := r.pass(rd.CommittedEntries[early:]); err != nil {
		return err
	}
	if len(rd.CommittedEntries) > 0 {
		r.watchdog.wake()
	}

	r.readers.answer(reads)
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
// already, up to the first change of members. If their commit is lost in a crash, a DurableMachine's position shows it.
func appliesBeforeWrite(rd *raft.Ready) int {
	if !raft.IsEmptySnap(rd.Snapshot) {
		return 0
	}
	for i, e := range rd.CommittedEntries {
		stored := len(rd.Entries) == 0 || e.GetIndex() < rd.Entries[0].GetIndex()
		if !stored || isChange(e) {
			return i
		}
	}
	return len(rd.CommittedEntries)
}

func isChange(e *raftpb.Entry) bool { return e.GetType() != raftpb.EntryNormal }

// pass applies the changes of members among committed entries, and passes all of them to the applier.
func (r *Replica[R]) pass(entries []*raftpb.Entry) error {
	for {
		i := slices.IndexFunc(entries, isChange)
		if i < 0 {
			r.handOff(entries)
			return nil
		}

		r.backlog.add(entries[:i], r.conf.Load())
		if err := r.applyChange(entries[i]); err != nil {
			return err
		}
		r.backlog.add(entries[i:i+1], r.conf.Load())
		entries = entries[i+1:]
	}
}

// handOff passes entries without a change of members to the applier. A leader whose state machine is idle and quick
// waits for it, because the Node's group commit expects the callers to be released before Advance.
func (r *Replica[R]) handOff(entries []*raftpb.Entry) {
	if len(entries) == 0 {
		return
	}
	idle := r.backlog.bytes.Load() == 0
	quick := r.applier.durable == nil && time.Duration(r.admission.cost.Load()*int64(len(entries))) < maxHandoff

	r.backlog.add(entries, r.conf.Load())
	if idle && quick && r.Leader() == r.cfg.ID {
		select {
		case <-r.backlog.reached.Wait(entries[len(entries)-1].GetIndex()):
		case <-time.After(maxHandoff):
		}
	}
}

// passSnapshot passes the current snapshot, which has just been received, to the applier.
func (r *Replica[R]) passSnapshot() error {
	source, err := openRestoration(r.ctx, r.cfg.Disk, r.storage.current.id)
	if err != nil {
		return err
	}

	r.conf.Store(source.meta.GetConfState())
	r.backlog.replace(source)
	r.metrics.received.Inc()
	r.watchdog.wake()
	return nil
}

// An adoption asks the loop to adopt a snapshot of this member's state.
type adoption struct {
	snapshot snapshot
	result   chan error
}

// passToLoop returns the result of adopt, or removes the snapshot if ctx ends first.
func (r *Replica[R]) passToLoop(ctx context.Context, s snapshot) error {
	a := adoption{snapshot: s, result: make(chan error, 1)}
	select {
	case r.adoptions <- a:
		return <-a.result
	case <-ctx.Done():
		r.storage.remove(snapshotName(s.id))
		return ctx.Err()
	}
}

// adopt makes s the current snapshot and compacts the log, unless a later one has been received meanwhile.
func (r *Replica[R]) adopt(s snapshot) error {
	former := r.storage.current.index()
	if s.index() < former {
		r.storage.removeLater(snapshotName(s.id))
		return nil
	}
	if err := r.storage.adopt(s); err != nil {
		return err
	}

	kept := (s.index() - former) / keptShare
	err := r.storage.Compact(r.node.Compactable(s.index() - kept))
	if errors.Is(err, raft.ErrCompacted) {
		return nil
	}
	return err
}
