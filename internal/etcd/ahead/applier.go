package ahead

import (
	"slices"
	"sync"
	"sync/atomic"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/etcd/peek"
)

// maxBatchBytes limits the entries that are applied ahead at a time. A larger entry is applied alone.
const maxBatchBytes = 1 << 20

// Config describes the server of an Applier. All fields are required.
type Config struct {
	// Status is the method of raft's node.
	Status func() raft.Status
	// Log is raft's storage, to which the raft loop adds entries after it has synced them.
	Log raft.Storage
	// Limit returns the highest index that may be applied ahead at present.
	Limit func() uint64
	// Check is called with the entries that are about to be applied ahead. It never runs while the raft loop
	// is between BeginReady and passing that Ready to the apply loop.
	Check func([]*raftpb.Entry)
	// Announce is called at the leader with the index up to which it is about to apply entries ahead. Raft has
	// committed those entries, but will tell the followers only with a later Ready.
	Announce func(index uint64)
}

// A Loop is the server's apply loop. Its methods are called only from ApplyUntil.
type Loop interface {
	// Applied returns the index of the last applied entry.
	Applied() uint64
	// SnapshotDue reports whether the server wants to take or send a snapshot.
	SnapshotDue() bool
	// RaiseCommitted makes the server's commit index at least index. Like Config.Check, it never runs at the
	// same time as the raft loop's update of that index.
	RaiseCommitted(index uint64)
	// Apply applies the entries that follow Applied, and wakes the requests that wait for them.
	Apply([]*raftpb.Entry)
}

// An Applier finds committed entries without a Ready.
type Applier struct {
	cfg Config

	// news is signaled when raft has taken a message that calls an index above applied committed or stored, and
	// hint is the highest such index. They only say when to ask raft, so a wrong value is harmless.
	news    chan struct{}
	hint    atomic.Uint64
	applied atomic.Uint64

	// The apply loop owns these fields.
	handled   uint64 // the number of calls of ApplyUntil
	delivered uint64 // the index of the last entry that a Ready has passed to the apply loop

	// The raft loop owns this field.
	hard *raftpb.HardState // the last one that was saved

	mu    sync.Mutex // guards the fields below
	begun uint64     // the number of calls of BeginReady
	taken uint64     // the index of the last entry that was applied ahead, or 0
}

// New returns an Applier. It must be called before the raft loop starts.
func New(cfg Config) *Applier {
	registerMetrics()

	hard, _, _ := cfg.Log.InitialState() // MemoryStorage returns no error here.
	return &Applier{cfg: cfg, news: make(chan struct{}, 1), hard: hard}
}

// HintOf returns the index that m calls committed or stored, for [Applier.Stepped].
func HintOf(m *raftpb.Message) (index uint64) {
	if m.GetType() == raftpb.MsgAppResp {
		return m.GetIndex()
	}
	return m.GetCommit()
}

// Stepped must be called when raft has taken a message, with the result of HintOf.
func (a *Applier) Stepped(index uint64) {
	if index > a.applied.Load() {
		a.hint.Store(max(index, a.hint.Load()))
		chans.Signal(a.news)
	}
}

// BeginReady must be called by the raft loop for every Ready, before it checks the committed entries and
// updates the server's commit index.
func (a *Applier) BeginReady() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.begun++
}

// Stored must be called by the raft loop with the hard state of every Ready that it has saved.
func (a *Applier) Stored(hard *raftpb.HardState) {
	if !raft.IsEmptyHardState(hard) {
		a.hard = hard
	}
}

// ApplyUntil must be called by the apply loop for every Ready, after it has applied the committed entries of
// that Ready, which are delivered. It applies later entries as they are committed, until it has received one
// value from saved, which the raft loop sends when it has saved the Ready.
//
// ApplyUntil reports whether some applied entry has not been delivered yet. The caller must then neither take a
// snapshot nor compact the log: the WAL does not yet record that the entry is committed, and raft still needs it.
// Another Ready is certain to follow.
func (a *Applier) ApplyUntil(saved <-chan struct{}, delivered []*raftpb.Entry, loop Loop) (isAhead bool) {
	a.handled++
	if len(delivered) > 0 {
		a.delivered = lastIndex(delivered)
	}

	// A follower's raft loop waits for the apply loop after a member change, so nothing may delay that.
	changesMembers := slices.ContainsFunc(delivered, isMemberChange)

	for {
		// A snapshot that is due needs the Readys to catch up.
		if !changesMembers && !loop.SnapshotDue() && len(saved) == 0 {
			a.applyCommitted(loop)
		}
		a.applied.Store(loop.Applied())

		select {
		case <-saved:
			return a.isAhead(loop)
		case <-a.news:
		}
	}
}

// isAhead reports whether the last applied entry was applied ahead, and has not been delivered since. A snapshot
// from the leader replaces all such entries.
func (a *Applier) isAhead(loop Loop) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.taken > a.delivered && a.taken == loop.Applied()
}

func (a *Applier) applyCommitted(loop Loop) {
	entries, leads := a.committedAfter(loop.Applied())
	if len(entries) == 0 || !a.take(entries, loop) {
		return
	}

	if leads {
		a.cfg.Announce(lastIndex(entries))
	}
	loop.Apply(entries)
	appliedAhead.Add(float64(len(entries)))
}

// committedAfter returns the writes that follow applied, and are both committed and on this member's disk. leads
// is true if raft has committed them as the leader.
func (a *Applier) committedAfter(applied uint64) (entries []*raftpb.Entry, leads bool) {
	stored, err := a.cfg.Log.LastIndex()
	if err != nil || min(stored, a.hint.Load()) <= applied {
		return nil, false
	}

	end := min(stored, a.cfg.Limit())
	if end <= applied {
		return nil, false
	}

	status := a.cfg.Status()
	end = min(end, status.GetCommit())
	if end <= applied {
		return nil, false
	}

	// The disk may still hold entries that raft has replaced in memory. An entry of the current term is in the
	// current leader's log, as is everything before it, and that log has all committed entries. This check comes
	// first, because Entries would panic if the raft loop truncated the log below end.
	if term, err := a.cfg.Log.Term(end); err != nil || term != status.GetTerm() {
		return nil, false
	}

	// An error means that a snapshot has replaced the log meanwhile.
	entries, err = a.cfg.Log.Entries(applied+1, end+1, maxBatchBytes)
	if err != nil {
		return nil, false
	}
	if other := slices.IndexFunc(entries, isNoWrite); other >= 0 {
		entries = entries[:other]
	}
	return entries, status.RaftState == raft.StateLeader
}

// take prepares the server for applying entries. It returns false if the raft loop has begun a later Ready, whose
// checks and commit index would race with these.
func (a *Applier) take(entries []*raftpb.Entry, loop Loop) bool {
	a.mu.Lock()
	defer a.mu.Unlock()

	if a.begun != a.handled {
		return false
	}

	a.taken = lastIndex(entries)
	a.cfg.Check(entries)
	loop.RaiseCommitted(a.taken)
	return true
}

// FinalHardState returns the hard state with which the WAL's commit index covers the entries that were applied
// ahead, or nil if it already does. The raft loop calls it after the apply loop has ended.
func (a *Applier) FinalHardState() *raftpb.HardState {
	a.mu.Lock()
	defer a.mu.Unlock()

	if a.taken <= a.hard.GetCommit() {
		return nil
	}
	return &raftpb.HardState{Term: new(a.hard.GetTerm()), Vote: new(a.hard.GetVote()), Commit: new(a.taken)}
}

func lastIndex(entries []*raftpb.Entry) uint64 { return entries[len(entries)-1].GetIndex() }

func isMemberChange(e *raftpb.Entry) bool { return e.GetType() != raftpb.EntryNormal }

func isNoWrite(e *raftpb.Entry) bool { return !peek.WritesKeys(e) }
