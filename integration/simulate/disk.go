package simulate

import (
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/engine"
)

// A disk is the part of a member that survives a crash: all synced writes, and a prefix of the
// write in progress. Like etcd's WAL, it stores the entries of a write before its hard state.
//
// Invariant: entries follow or overlap the snapshot, without a gap.
type disk struct {
	memory []byte // the engine's record of its peers' log positions
	// window is the engine's record of the windows that it grants.
	window engine.Window

	hard     *raftpb.HardState
	snapshot *raftpb.Snapshot
	entries  []*raftpb.Entry
	// unsynced is a hard state that was written without a sync because only its commit index
	// changed. A crash may lose it until a later write is synced, because etcd's WAL is written
	// sequentially (see wal.Save and wal.SaveSnapshot).
	unsynced *raftpb.HardState
	pending  *write // write in progress
	// votes is the durable state of the group membership protocol (its votes on views).
	// pendingVotes is the state that is being written.
	votes, pendingVotes []byte

	latency    time.Duration // mean duration of a sync
	factor     int           // latency multiplier, summed over active faults
	delay      time.Duration // added to each sync
	stallUntil time.Duration // no sync completes before this time
	syncs      int
}

// A write is the data that one Ready stores on disk.
type write struct {
	hard     *raftpb.HardState
	snapshot *raftpb.Snapshot
	entries  []*raftpb.Entry
}

// syncTime returns a random duration for a sync that starts now.
func (m *member) syncTime() time.Duration {
	d := &m.disk
	d.syncs++

	took := d.latency/2 + time.Duration(m.c.diskRNG.ExpFloat64()*float64(d.latency)/2)
	took *= time.Duration(max(1, d.factor))
	took += d.delay
	took = max(took, d.stallUntil-m.c.net.Now()+took)

	if took > slowSync {
		m.c.checks.elections.violateUntil("slow sync", m.c.net.Now()+took)
	}
	return took
}

// probeTime returns how long a disk probe takes: the mean time of a sync, after any stall.
func (m *member) probeTime() time.Duration {
	d := &m.disk
	return max(0, d.stallUntil-m.c.net.Now()) + d.latency*time.Duration(max(1, d.factor)) + d.delay
}

// write stores a hard state without syncing it. It does nothing if h is nil.
func (d *disk) write(h *raftpb.HardState) {
	if h != nil {
		d.unsynced = h
	}
}

// flush makes the unsynced hard state durable.
func (d *disk) flush() {
	if d.unsynced != nil {
		d.hard = d.unsynced
		d.unsynced = nil
	}
}

// settle makes w and all earlier writes durable.
func (d *disk) settle(w *write) {
	d.flush()
	if w.snapshot != nil {
		d.snapshot = w.snapshot
		d.entries = after(d.entries, w.snapshot)
	}
	d.append(w.entries)
	if w.hard != nil {
		d.hard = w.hard
	}
}

// after returns the entries that follow snapshot s, or nil if the log does not contain the
// snapshot's last entry.
func after(entries []*raftpb.Entry, s *raftpb.Snapshot) []*raftpb.Entry {
	at := s.GetMetadata().GetIndex()
	term := s.GetMetadata().GetTerm()
	for i, e := range entries {
		if e.GetIndex() == at && e.GetTerm() == term {
			return entries[i+1:]
		}
	}
	return nil
}

// append appends entries, replacing any existing entries from the first new index onward.
func (d *disk) append(entries []*raftpb.Entry) {
	if len(entries) == 0 {
		return
	}

	keep := len(d.entries)
	for keep > 0 && d.entries[keep-1].GetIndex() >= entries[0].GetIndex() {
		keep--
	}
	d.entries = append(d.entries[:keep], entries...)
}

// compact stores snapshot s and drops the entries up to index.
func (d *disk) compact(s *raftpb.Snapshot, index uint64) {
	d.snapshot = s
	d.flush() // Recording a snapshot syncs the WAL.

	i := 0
	for i < len(d.entries) && d.entries[i].GetIndex() <= index {
		i++
	}
	d.entries = d.entries[i:]
}

// crash randomly decides how much of the writes in progress survives. A prefix of the entries is
// kept, and the hard state only if all entries are kept.
func (m *member) crash() {
	d := &m.disk
	rng := m.c.diskRNG
	w := d.pending
	d.pending = nil

	if d.unsynced != nil && rng.IntN(2) == 0 {
		d.flush()
	}

	// A snapshot is renamed into place atomically, so no part of its write survives.
	if w != nil && w.snapshot == nil {
		n := rng.IntN(len(w.entries) + 2)
		if n > len(w.entries) {
			d.settle(w)
		} else if n > 0 {
			d.flush()
			d.append(w.entries[:n])
		}
	}
	d.unsynced = nil

	if d.pendingVotes != nil && rng.IntN(2) == 0 {
		d.votes = d.pendingVotes
	}
	d.pendingVotes = nil
}

// load returns the contents of the disk as raft storage.
func (d *disk) load() (*raft.MemoryStorage, error) {
	log := raft.NewMemoryStorage()
	if d.snapshot != nil {
		if err := log.ApplySnapshot(d.snapshot); err != nil {
			return nil, err
		}
	}
	if d.hard != nil {
		if err := log.SetHardState(d.hard); err != nil {
			return nil, err
		}
	}

	var fresh []*raftpb.Entry
	for _, e := range d.entries {
		if e.GetIndex() > d.snapshot.GetMetadata().GetIndex() {
			fresh = append(fresh, e)
		}
	}
	return log, log.Append(fresh)
}

// holds reports whether an entry is on disk, either in the log or covered by the snapshot.
func (d *disk) holds(index, term uint64) bool {
	if index <= d.snapshot.GetMetadata().GetIndex() {
		return true
	}
	if len(d.entries) == 0 || index < d.entries[0].GetIndex() {
		return false
	}

	i := index - d.entries[0].GetIndex()
	return i < uint64(len(d.entries)) && d.entries[i].GetTerm() == term
}
