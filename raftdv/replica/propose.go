package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/raftdv"
)

// MaxCommand is the size of the largest command, in bytes. It is just under 16 MiB.
const MaxCommand = raftdv.MaxProposal - commandHeaderSize

// errSkipped is the reason why the outcome of a confined command is unknown after a snapshot.
var errSkipped = errors.New("this member has received a snapshot, which may contain the command")

// Propose commits a command, waits until this member has applied it, and returns the result of the state machine's
// Apply. It does not keep command.
//
// If ctx ends or the replica stops while Propose waits, the error wraps [ErrUnknownOutcome]. After any other error the
// command is never applied. Propose returns [raftdv.ErrTooLarge] for a command longer than [MaxCommand], and
// [raftdv.ErrBusy] if the cluster is overloaded; see the package comment.
func (r *Replica[R]) Propose(ctx context.Context, command []byte) (R, error) {
	return r.propose(ctx, 0, command)
}

// ProposeInTerm is like [Replica.Propose] for a command that is valid only while this member leads in the given term,
// which [Replica.Lead] has returned. The command is committed in that term or never. If the leadership has ended
// first, the error wraps [raftdv.ErrNotLeader], unless it is [ErrUnknownOutcome] because this member could not know that
// in time. While the leadership is being transferred, it wraps [raftdv.ErrBusy].
func (r *Replica[R]) ProposeInTerm(ctx context.Context, term uint64, command []byte) (none R, _ error) {
	// The Node decides, but a former leader should not be told to try again.
	if l := r.leaders.current.Load(); l.leader != r.cfg.ID || l.term != term {
		return none, fmt.Errorf("replica: %w", raftdv.ErrNotLeader)
	}
	return r.propose(ctx, term, command)
}

// propose confines the command to term, unless that is 0.
func (r *Replica[R]) propose(ctx context.Context, term uint64, command []byte) (none R, _ error) {
	if len(command) > MaxCommand {
		return none, fmt.Errorf("replica: a command of %d bytes exceeds the limit of %d: %w",
			len(command), MaxCommand, raftdv.ErrTooLarge)
	}
	if err := cmp.Or(ctx.Err(), r.Err()); err != nil {
		return none, err
	}

	began := time.Now()
	if _, ok := ctx.Deadline(); !ok {
		d := &lazyDeadline{Context: ctx, deadline: began.Add(r.cfg.RetryTimeout)}
		defer d.release()
		ctx = d
	}

	r.admission.proposing.Add(1)
	defer r.admission.proposing.Add(-1)
	if err := r.admit(ctx); err != nil {
		return none, err
	}

	o := r.request(ctx, term, func(ctx context.Context, id uint64) error {
		if term != 0 {
			return r.node.ProposeInTerm(ctx, term, encodeCommand(id, command))
		}
		return r.node.Propose(ctx, encodeCommand(id, command))
	})
	switch {
	case o.err == nil:
		r.metrics.proposals.Observe(time.Since(began).Seconds())
	case errors.Is(o.err, raft.ErrProposalDropped) && !o.unknown:
		return none, fmt.Errorf("%w (%w)", r.refuse("the leader is handing over, or has too many uncommitted ones"), o.err)
	}
	return o.result, o.writeError()
}

// An outcome is the end of a request.
type outcome[R any] struct {
	result  R // of a command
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

// request calls submit with a new ID, and waits until that ID is completed. term is that of a confined command, or 0.
func (r *Replica[R]) request(ctx context.Context, term uint64, submit func(ctx context.Context, id uint64) error) outcome[R] {
	if err := ctx.Err(); err != nil {
		return outcome[R]{err: err}
	}
	ctx, cancel := r.withDeadline(ctx)
	defer cancel()

	id, w, err := r.requests.add(term)
	if err != nil {
		return outcome[R]{err: err}
	}

	if err := submit(ctx, id); err != nil {
		r.requests.complete(id, outcome[R]{err: r.explainTimeout(err), unknown: r.wasInterrupted(ctx, err)})
	}
	o, err := w.await(ctx)
	if err != nil {
		r.requests.complete(id, outcome[R]{err: r.explainTimeout(err), unknown: true})
		o = <-w.completed
	}
	r.requests.waiters.Put(w) // Only now can no outcome reach it any more.
	return o
}

// explainTimeout adds the likely cause to err if that is a timeout, and this member knows of no leader.
func (r *Replica[R]) explainTimeout(err error) error {
	if !errors.Is(err, context.DeadlineExceeded) || r.Leader() != 0 {
		return err
	}
	if last, _ := r.storage.LastIndex(); last == 0 {
		return fmt.Errorf("%w: this member has no log yet: "+
			"add it to a cluster with the same ClusterID, or empty its directory and begin a new one with Create", err)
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
