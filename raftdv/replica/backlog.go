package replica

import (
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/pkg/v3/wait"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/chans"
)

// entryOverhead is about what an entry takes in memory besides its data.
const entryOverhead = 128

func sizeOf(entries ...*raftpb.Entry) (size int64) {
	for _, e := range entries {
		size += int64(len(e.GetData())) + entryOverhead
	}
	return size
}

// A backlog holds what the loop has stored and the applier has yet to apply: committed entries, which a received
// snapshot may precede. Its methods are safe for concurrent use.
type backlog struct {
	limit int64
	added chan struct{} // signaled for the applier

	// committed and applied are the indexes at its two ends, and the applier triggers reached with applied.
	committed atomic.Uint64
	applied   atomic.Uint64
	reached   wait.WaitTime
	// bytes is the size of the entries, and total that of all that were ever added.
	bytes atomic.Int64
	total atomic.Int64
	// full is set from when bytes reaches limit until it has halved, because each opening invites a burst.
	full atomic.Bool

	mu       sync.Mutex // guards the fields below, and each change of those above
	snapshot *restoration
	tasks    []task
	emptied  chans.Broadcast // when full ends
}

// A task is a committed entry, with the configuration that is in effect after it.
type task struct {
	entry *raftpb.Entry
	conf  *raftpb.ConfState
}

// init prepares the backlog of a log that continues from the index first, and a state machine at the index applied.
func (b *backlog) init(limit int64, first, applied uint64) {
	b.limit = limit
	b.added = make(chan struct{}, 1)
	b.reached = wait.NewTimeList()

	b.committed.Store(first)
	b.applied.Store(applied)
	b.reached.Trigger(applied)
}

// add appends entries, after all of which conf is in effect.
func (b *backlog) add(entries []*raftpb.Entry, conf *raftpb.ConfState) {
	if len(entries) == 0 {
		return
	}

	b.mu.Lock()
	for _, e := range entries {
		b.tasks = append(b.tasks, task{entry: e, conf: conf})
	}
	size := sizeOf(entries...)
	b.total.Add(size)
	b.grow(size)
	b.committed.Store(entries[len(entries)-1].GetIndex())
	b.mu.Unlock()

	chans.Signal(b.added)
}

// replace discards all that waits in favor of a snapshot.
func (b *backlog) replace(snapshot *restoration) {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.snapshot.close()
	b.snapshot = snapshot
	for _, t := range b.tasks {
		b.grow(-sizeOf(t.entry))
	}
	b.tasks = nil

	if snapshot != nil {
		b.committed.Store(snapshot.index())
		chans.Signal(b.added)
	}
}

// take removes and returns all that waits. The entries still count until release. spare is an unused slice.
func (b *backlog) take(spare []task) (*restoration, []task) {
	b.mu.Lock()
	defer b.mu.Unlock()

	snapshot, tasks := b.snapshot, b.tasks
	b.snapshot = nil
	b.tasks = spare[:0]
	return snapshot, tasks
}

// isReplaced reports whether a snapshot has made the entries obsolete that take has returned.
func (b *backlog) isReplaced() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.snapshot != nil
}

// release records that entries of the given size no longer wait, and that the state is at the index applied.
func (b *backlog) release(size int64, applied uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.grow(-size)
	b.applied.Store(applied)
}

// grow changes bytes. The caller must hold mu.
func (b *backlog) grow(size int64) {
	bytes := b.bytes.Add(size)
	switch full := b.full.Load(); {
	case !full && bytes >= b.limit:
		b.full.Store(true)
	case full && bytes <= b.limit/2:
		b.full.Store(false)
		b.emptied.Wake()
	}
}

// room returns a channel that is closed when the backlog ceases to be full, or nil if it is not.
func (b *backlog) room() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.full.Load() {
		return nil
	}
	return b.emptied.Next()
}
