package replica

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"sync"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/raftdv"
)

const (
	// maxReads limits the reads that wait at one member.
	maxReads = 1 << 16
	// minSweepInterval is the least time between two searches for reads whose default deadline has passed.
	minSweepInterval = 10 * time.Millisecond
	// readEnded takes the place of a read index at the default deadline, and when the replica stops.
	readEnded = math.MaxUint64
)

// Read calls read once this member's state reflects every command whose Propose had returned, at any member, before the
// call. It writes nothing to the log. If Read returns an error, it has not called read.
//
// The state does not change while read runs, so read should be quick, and must not call the replica. It may run
// concurrently with other reads.
func (r *Replica[R]) Read(ctx context.Context, read func()) error {
	w, err := r.readers.add(ctx)
	if err != nil {
		return err
	}
	deadline := w.deadline

	index, err := r.awaitIndex(ctx, w)
	if err == nil {
		err = r.awaitApplied(ctx, index, w.events)
	}
	r.readers.remove(w)
	if err != nil {
		return err
	}
	return r.readState(ctx, deadline, read)
}

// ReadLocal is like [Replica.Read], but needs no other member. The state reflects every command whose Propose has
// returned at this replica, and may lack any others. After a restart, it can be older than one that was read before.
func (r *Replica[R]) ReadLocal(ctx context.Context, read func()) error {
	return r.readState(ctx, time.Time{}, read)
}

// readState calls read while the state machine is idle. deadline, unless it is zero, replaces the default one.
func (r *Replica[R]) readState(ctx context.Context, deadline time.Time, read func()) error {
	if !r.access.TryAcquire(1) {
		if err := r.awaitAccess(ctx, deadline); err != nil {
			return r.applierIsLate(err)
		}
	}
	defer r.access.Release(1)

	if r.ctx.Err() != nil {
		return r.Err()
	}
	read()
	return nil
}

func (r *Replica[R]) awaitAccess(ctx context.Context, deadline time.Time) error {
	var cancel context.CancelFunc
	if deadline.IsZero() {
		ctx, cancel = r.withDeadline(ctx)
	} else {
		ctx, cancel = context.WithDeadline(ctx, deadline)
	}
	defer cancel()
	return r.access.Acquire(ctx, 1)
}

// readIndex returns an index that covers all that was committed before the call, once the loop has reached it.
func (r *Replica[R]) readIndex(ctx context.Context) (uint64, error) {
	w, err := r.readers.add(ctx)
	if err != nil {
		return 0, err
	}
	defer r.readers.remove(w)
	return r.awaitIndex(ctx, w)
}

// awaitIndex requests a read index for w, and waits for it.
func (r *Replica[R]) awaitIndex(ctx context.Context, w *reader) (uint64, error) {
	var id [8]byte
	binary.LittleEndian.PutUint64(id[:], w.id)
	if err := r.node.ReadIndex(ctx, id[:]); err != nil {
		return 0, r.explainTimeout(err)
	}

	select {
	case index := <-w.events:
		if index == readEnded {
			return 0, r.explainTimeout(cmp.Or(r.Err(), context.DeadlineExceeded))
		}
		return index, nil
	case <-ctx.Done():
		return 0, r.explainTimeout(ctx.Err())
	}
}

// awaitApplied waits until the state machine has reached index. ended is nil, or the events of a reader that
// has its index.
func (r *Replica[R]) awaitApplied(ctx context.Context, index uint64, ended <-chan uint64) error {
	if r.backlog.applied.Load() >= index {
		return nil
	}

	select {
	case <-r.backlog.reached.Wait(index):
		return nil
	case <-ctx.Done():
		return r.applierIsLate(ctx.Err())
	case <-ended:
	case <-r.ctx.Done():
	}

	if err := r.Err(); err != nil {
		return err
	}
	return r.applierIsLate(context.DeadlineExceeded)
}

func (r *Replica[R]) applierIsLate(err error) error {
	return fmt.Errorf("replica: wait for the state machine, which is %s: %w", r.applier.describe(), err)
}

// A reader is the state of one waiting read. Later reads use it again.
type reader struct {
	// id is the reader's position in readers.all, plus maxReads for each earlier use.
	id uint64
	mu sync.Mutex // guards id against changes
	// deadline is zero unless the reader is in use for a context without one.
	deadline time.Time

	// events receives the read index, and readEnded. One channel makes the wait cheaper.
	events chan uint64
}

// readers holds the reads that wait at this member. One timer serves all their default deadlines.
type readers struct {
	timeout time.Duration

	mu    sync.Mutex // guards the fields below, and the readers' deadlines against changes
	all   []*reader
	free  []*reader
	timer *time.Timer // nil until it is needed
	armed bool
	err   error // why the replica has stopped
}

// add returns a reader, which the caller must pass to remove.
func (q *readers) add(ctx context.Context) (*reader, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	var deadline time.Time
	if _, ok := ctx.Deadline(); !ok {
		deadline = time.Now().Add(q.timeout)
	}

	q.mu.Lock()
	defer q.mu.Unlock()
	if q.err != nil {
		return nil, q.err
	}

	var w *reader
	switch last := len(q.free) - 1; {
	case last >= 0:
		w = q.free[last]
		q.free = q.free[:last]
	case len(q.all) < maxReads:
		w = &reader{id: uint64(len(q.all)), events: make(chan uint64, 2)}
		q.all = append(q.all, w)
	default:
		return nil, fmt.Errorf("replica: %d reads are waiting, so try again later: %w", maxReads, raftdv.ErrBusy)
	}

	w.deadline = deadline
	if !deadline.IsZero() && !q.armed {
		q.arm(q.timeout)
	}
	return w, nil
}

// remove frees w. A late answer no longer reaches it, because its ID changes.
func (q *readers) remove(w *reader) {
	w.mu.Lock()
	w.id += maxReads
	w.mu.Unlock()

	q.mu.Lock()
	defer q.mu.Unlock()
	w.deadline = time.Time{}
	for len(w.events) > 0 {
		<-w.events
	}
	q.free = append(q.free, w)
}

// answer passes the Node's read indexes to the readers that still wait for them.
func (q *readers) answer(states []raft.ReadState) {
	if len(states) == 0 {
		return
	}

	// The first readers to wake need mu while the others are still being answered.
	q.mu.Lock()
	all := q.all
	q.mu.Unlock()

	for _, s := range states {
		id := binary.LittleEndian.Uint64(s.RequestCtx)
		w := all[id%maxReads]
		w.mu.Lock()
		if w.id == id {
			chans.Offer(w.events, s.Index) // If there is no room, the read has ended.
		}
		w.mu.Unlock()
	}
}

// arm schedules sweep. The caller must hold mu.
func (q *readers) arm(d time.Duration) {
	q.armed = true
	if q.timer == nil {
		q.timer = time.AfterFunc(d, q.sweep)
	} else {
		q.timer.Reset(d)
	}
}

// sweep ends the reads whose default deadline has passed.
func (q *readers) sweep() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.armed = false

	now := time.Now()
	var next time.Time
	for _, w := range q.all {
		switch {
		case w.deadline.IsZero():
		case !now.Before(w.deadline):
			chans.Offer(w.events, readEnded)
		case next.IsZero() || w.deadline.Before(next):
			next = w.deadline
		}
	}

	if !next.IsZero() && q.err == nil {
		q.arm(max(next.Sub(now), minSweepInterval))
	}
}

// stop ends all reads, and refuses new ones with err.
func (q *readers) stop(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.err = err
	for _, w := range q.all {
		chans.Offer(w.events, readEnded)
	}
	if q.timer != nil {
		q.timer.Stop()
	}
}
