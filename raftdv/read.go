package raftdv

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/transport"
)

// ReadIndex requests a linearizable read. As with raft.Node.ReadIndex, it returns at once, and a
// later Ready contains a ReadState whose RequestCtx equals rctx. The read may be served once the
// program has applied the entries up to that ReadState's Index. ReadStates may arrive in any order.
//
// Reads that wait at the same time share a request, so the program need not batch them. The request
// is repeated if it is lost or the leader changes, until the deadline of ctx or, if it has none, for
// Config.RetryTimeout. A read is answered at most once. ReadIndex returns an error if ctx is done or
// the node has stopped, and [ErrBusy] if 65,536 reads are pending.
func (n *Node) ReadIndex(ctx context.Context, rctx []byte) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if n.ctx.Err() != nil {
		return n.Err()
	}

	// The read outlives this call, so it keeps neither ctx nor the caller's buffer.
	timeout := n.cfg.RetryTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = time.Until(deadline)
	}

	// A leader's program may rely on the read to find out that the member was replaced.
	read := engine.SharedRead{Context: slices.Clone(rctx), TestsLeadership: n.leader.Load().self}
	if !n.reads.Add(read, timeout) {
		return fmt.Errorf("raftdv: %d reads are pending: %w", engine.MaxSharedReads, ErrBusy)
	}
	return nil
}

// askRaft obtains a read index from raft for the node's own use, and waits until the node has seen it committed.
// The reads that share its request ask raft too, even with quorum reads.
func (n *Node) askRaft(ctx context.Context) error {
	deadline := n.retryDeadline(ctx)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()

	// The transport may call while it is being opened.
	if !chans.Await(ctx, n.reads.opened) {
		return ctx.Err()
	}

	done := make(chan struct{})
	n.reads.Add(engine.SharedRead{TestsLeadership: true, Done: func() { close(done) }}, time.Until(deadline))
	if !chans.Await(ctx, done) {
		return ctx.Err()
	}
	return nil
}

// reads holds a Node's pending reads. For them, an entry counts as applied once it is in a Ready, because the program
// itself waits for the index of each ReadState.
type reads struct {
	*transport.SharedReads
	opened chan struct{} // closed once SharedReads is set
	due    chan struct{} // signaled when Node.run must advance the reads, or deliver the finished ones
	posted atomic.Bool   // the inbox has a call that advances them
}

func (r *reads) init() {
	r.opened = make(chan struct{})
	r.due = make(chan struct{}, 1)
}

// openReads must be called between opening the transport and starting Node.run.
func (n *Node) openReads() {
	r := &n.reads
	advance := func() {
		r.posted.Store(false)
		n.advanceReads()
	}

	r.SharedReads = n.transport.ShareReads(func() {
		chans.Signal(r.due)

		// A request to raft can leave only with the next Ready, but a quorum's question need not wait for the program.
		if n.cfg.QuorumReads && !r.posted.Swap(true) {
			n.raft.inbox.postOvertaking(advance)
		}
	})
	close(r.opened)
}

// advanceReads begins and continues the reads that are due. Only Node.run may call it.
func (n *Node) advanceReads() {
	n.requestReadIndex(n.reads.Advance(n.committed.Load()))
	if n.reads.HasFinished() {
		chans.Signal(n.reads.due)
	}
}

// observeReads finishes the reads for which rd has the answer or the entries, so that they are delivered with it.
func (n *Node) observeReads(rd *raft.Ready) {
	n.requestReadIndex(n.reads.Ready(rd, n.committed.Load()))
}

// requestReadIndex makes a request, unless that is nil. Without a leader, it is made again after the next SoftState.
func (n *Node) requestReadIndex(request []byte) {
	if request != nil && n.leader.Load().id != raft.None {
		n.raft.rn.ReadIndex(request)
	}
}
