package ahead

import (
	"context"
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

// Config describes the server of a Node. All fields are required.
type Config struct {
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

// A Node is a raft.Node that finds committed entries without a Ready.
type Node struct {
	raft.Node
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

// New returns a Node that wraps n. It must be called before the raft loop starts.
func New(n raft.Node, cfg Config) *Node {
	registerMetrics()

	hard, _, _ := cfg.Log.InitialState() // MemoryStorage returns no error here.
	return &Node{Node: n, cfg: cfg, news: make(chan struct{}, 1), hard: hard}
}

// Step implements raft.Node.
func (n *Node) Step(ctx context.Context, m *raftpb.Message) error {
	// Raft may modify the message once it has it.
	index := m.GetCommit()
	if m.GetType() == raftpb.MsgAppResp {
		index = m.GetIndex()
	}

	err := n.Node.Step(ctx, m)

	if index > n.applied.Load() {
		n.hint.Store(max(index, n.hint.Load()))
		chans.Signal(n.news)
	}
	return err
}

// BeginReady must be called by the raft loop for every Ready, before it checks the committed entries and
// updates the server's commit index.
func (n *Node) BeginReady() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.begun++
}

// Stored must be called by the raft loop with the hard state of every Ready that it has saved.
func (n *Node) Stored(hard *raftpb.HardState) {
	if !raft.IsEmptyHardState(hard) {
		n.hard = hard
	}
}

// ApplyUntil must be called by the apply loop for every Ready, after it has applied the committed entries of
// that Ready, which are delivered. It applies later entries as they are committed, until it has received one
// value from saved, which the raft loop sends when it has saved the Ready.
//
// ApplyUntil reports whether some applied entry has not been delivered yet. The caller must then neither take a
// snapshot nor compact the log: the WAL does not yet record that the entry is committed, and raft still needs it.
// Another Ready is certain to follow.
func (n *Node) ApplyUntil(saved <-chan struct{}, delivered []*raftpb.Entry, loop Loop) (isAhead bool) {
	n.handled++
	if len(delivered) > 0 {
		n.delivered = lastIndex(delivered)
	}

	// A follower's raft loop waits for the apply loop after a member change, so nothing may delay that.
	changesMembers := slices.ContainsFunc(delivered, isMemberChange)

	for {
		// A snapshot that is due needs the Readys to catch up.
		if !changesMembers && !loop.SnapshotDue() && len(saved) == 0 {
			n.applyCommitted(loop)
		}
		n.applied.Store(loop.Applied())

		select {
		case <-saved:
			return n.isAhead(loop)
		case <-n.news:
		}
	}
}

// isAhead reports whether the last applied entry was applied ahead, and has not been delivered since. A snapshot
// from the leader replaces all such entries.
func (n *Node) isAhead(loop Loop) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.taken > n.delivered && n.taken == loop.Applied()
}

func (n *Node) applyCommitted(loop Loop) {
	entries, leads := n.committedAfter(loop.Applied())
	if len(entries) == 0 || !n.take(entries, loop) {
		return
	}

	if leads {
		n.cfg.Announce(lastIndex(entries))
	}
	loop.Apply(entries)
	appliedAhead.Add(float64(len(entries)))
}

// committedAfter returns the writes that follow applied, and are both committed and on this member's disk. leads
// is true if raft has committed them as the leader.
func (n *Node) committedAfter(applied uint64) (entries []*raftpb.Entry, leads bool) {
	stored, err := n.cfg.Log.LastIndex()
	if err != nil || min(stored, n.hint.Load()) <= applied {
		return nil, false
	}

	end := min(stored, n.cfg.Limit())
	if end <= applied {
		return nil, false
	}

	status := n.Status()
	end = min(end, status.GetCommit())
	if end <= applied {
		return nil, false
	}

	// The disk may still hold entries that raft has replaced in memory. An entry of the current term is in the
	// current leader's log, as is everything before it, and that log has all committed entries. This check comes
	// first, because Entries would panic if the raft loop truncated the log below end.
	if term, err := n.cfg.Log.Term(end); err != nil || term != status.GetTerm() {
		return nil, false
	}

	// An error means that a snapshot has replaced the log meanwhile.
	entries, err = n.cfg.Log.Entries(applied+1, end+1, maxBatchBytes)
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
func (n *Node) take(entries []*raftpb.Entry, loop Loop) bool {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.begun != n.handled {
		return false
	}

	n.taken = lastIndex(entries)
	n.cfg.Check(entries)
	loop.RaiseCommitted(n.taken)
	return true
}

// FinalHardState returns the hard state with which the WAL's commit index covers the entries that were applied
// ahead, or nil if it already does. The raft loop calls it after the apply loop has ended.
func (n *Node) FinalHardState() *raftpb.HardState {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.taken <= n.hard.GetCommit() {
		return nil
	}
	return &raftpb.HardState{Term: new(n.hard.GetTerm()), Vote: new(n.hard.GetVote()), Commit: new(n.taken)}
}

func lastIndex(entries []*raftpb.Entry) uint64 { return entries[len(entries)-1].GetIndex() }

func isMemberChange(e *raftpb.Entry) bool { return e.GetType() != raftpb.EntryNormal }

func isNoWrite(e *raftpb.Entry) bool { return !peek.WritesKeys(e) }
