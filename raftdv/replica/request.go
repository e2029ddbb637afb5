package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/raftdv"
)

// MaxCommand is the size of the largest command, in bytes. It is just under 16 MiB.
const MaxCommand = raftdv.MaxProposal - commandHeaderSize

// maxRequests limits the calls that wait at one member.
const maxRequests = 1 << 16

// Propose commits a command, waits until this member has applied it, and returns the result of the state machine's
// Apply. It does not keep command.
//
// If ctx ends or the replica stops while Propose waits, the error wraps [ErrUnknownOutcome]. After any other error the
// command is never applied. Propose returns [raftdv.ErrTooLarge] for a command longer than [MaxCommand], and
// [raftdv.ErrBusy] if 65,536 calls are waiting at this member. The leader returns raft.ErrProposalDropped while 256 MiB
// of commands wait for their commit.
func (r *Replica[R]) Propose(ctx context.Context, command []byte) (R, error) {
	if len(command) > MaxCommand {
		var none R
		return none, fmt.Errorf("replica: a command of %d bytes exceeds the limit of %d: %w",
			len(command), MaxCommand, raftdv.ErrTooLarge)
	}

	o := r.request(ctx, func(ctx context.Context, id uint64) error {
		return r.node.Propose(ctx, encodeCommand(id, command))
	})
	return o.result, o.writeError()
}

// Read calls read once this member's state reflects every command whose Propose had returned, at any member, before the
// call. It writes nothing to the log. If Read returns an error, it has not called read.
//
// The state does not change while read runs, so read should be quick, and must not call the replica. It may run
// concurrently with other reads.
func (r *Replica[R]) Read(ctx context.Context, read func()) error {
	o := r.request(ctx, func(ctx context.Context, id uint64) error {
		return r.node.ReadIndex(ctx, binary.LittleEndian.AppendUint64(nil, id))
	})
	if o.err != nil {
		return o.err
	}

	r.mu.RLock()
	defer r.mu.RUnlock()
	if err := r.Err(); err != nil {
		return err
	}
	read()
	return nil
}

// An outcome is the end of a request.
type outcome[R any] struct {
	result  R
	err     error
	unknown bool // the request may take effect despite err
}

// writeError returns the error for a request that changes something.
func (o outcome[R]) writeError() error {
	if o.unknown {
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, o.err)
	}
	return o.err
}

// request calls submit with a new ID, and waits until the loop completes that ID.
func (r *Replica[R]) request(ctx context.Context, submit func(ctx context.Context, id uint64) error) outcome[R] {
	if err := ctx.Err(); err != nil {
		return outcome[R]{err: err}
	}
	ctx, cancel := r.withDeadline(ctx)
	defer cancel()

	id, completed, err := r.requests.add()
	if err != nil {
		return outcome[R]{err: err}
	}

	if err := submit(ctx, id); err != nil {
		r.requests.complete(id, outcome[R]{err: r.explainTimeout(err), unknown: r.wasInterrupted(ctx, err)})
	}
	select {
	case o := <-completed:
		return o
	case <-ctx.Done():
		r.requests.complete(id, outcome[R]{err: r.explainTimeout(ctx.Err()), unknown: true})
		return <-completed
	}
}

// explainTimeout adds the likely cause to err if that is a timeout, and this member knows of no leader.
func (r *Replica[R]) explainTimeout(err error) error {
	if !errors.Is(err, context.DeadlineExceeded) || r.Leader() != 0 {
		return err
	}
	if last, _ := r.storage.LastIndex(); last == 0 {
		return fmt.Errorf("%w: this member has no log yet: "+
			"add it to a cluster with the same ClusterID, or begin a new one with Create", err)
	}
	return fmt.Errorf("%w: this member knows of no leader: check that it reaches a majority of the voters", err)
}

// withDeadline gives ctx a deadline if it has none, because a request can be lost.
func (r *Replica[R]) withDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, r.cfg.RetryTimeout)
}

// wasInterrupted reports whether the Node may have passed a request on before it returned err. Otherwise it has
// refused the request.
func (r *Replica[R]) wasInterrupted(ctx context.Context, err error) bool {
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) || errors.Is(err, raft.ErrStopped) {
		return true
	}
	return ctx.Err() != nil || r.node.Err() != nil
}

// requests holds the calls that wait at this member, by their IDs.
//
// An entry carries the ID of its request. Each process counts from a random number, so that it does not take an entry of
// another member, or one from before a restart, for its own. The IDs also make equal commands differ, without which the
// Node could not retry them.
type requests[R any] struct {
	mu      sync.Mutex
	lastID  uint64
	waiting map[uint64]chan outcome[R]
	err     error // why the replica has stopped
}

func (q *requests[R]) init() {
	q.lastID = rand.Uint64() >> 1 // No ID wraps around to 0.
	q.waiting = map[uint64]chan outcome[R]{}
}

// add returns the ID of a new request, and the channel that receives its first outcome.
func (q *requests[R]) add() (uint64, <-chan outcome[R], error) {
	completed := make(chan outcome[R], 1)
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.err != nil {
		return 0, nil, q.err
	}
	if len(q.waiting) == maxRequests {
		return 0, nil, fmt.Errorf("replica: %d calls are waiting, so try again later: %w", maxRequests, raftdv.ErrBusy)
	}
	q.lastID++
	q.waiting[q.lastID] = completed
	return q.lastID, completed, nil
}

// complete ends the request id, if it is waiting.
func (q *requests[R]) complete(id uint64, o outcome[R]) {
	q.mu.Lock()
	completed := q.waiting[id]
	delete(q.waiting, id)
	q.mu.Unlock()

	if completed != nil {
		completed <- o
	}
}

// stop ends all requests with err, and refuses new ones.
func (q *requests[R]) stop(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.err = err
	for _, completed := range q.waiting {
		completed <- outcome[R]{err: err, unknown: true}
	}
	clear(q.waiting)
}
