package raftdv

import (
	"context"
	"iter"

	"github.com/raftdv/dv/internal/transport"
	"github.com/raftdv/dv/raftdv/status"
)

// ErrNotOrdered is the error of [Node.Trace] if Config.OrderedDelivery is not set.
var ErrNotOrdered = transport.ErrNotOrdered

// Trace returns the global order as this node has delivered it, oldest entry first. Two nodes agree
// at every position that both report; see [status.TraceEntry]. An entry appears once all members of the
// view are known to have it.
//
// The node keeps its last 32,768 entries, and 1,024 older ones that surround elections and view changes.
// The sequence ends after those, unless opts.Follow is set. A slow reader never delays raft: an entry
// of the kind [status.TraceMissed] takes the place of those that the node has discarded meanwhile.
//
// An error ends the sequence. It is [ErrNotOrdered], the cause of ctx, or the result of [Node.Err] if the
// node has stopped.
func (n *Node) Trace(ctx context.Context, opts status.TraceOptions) iter.Seq2[status.TraceEntry, error] {
	return func(yield func(status.TraceEntry, error) bool) {
		if err := n.Err(); err != nil {
			yield(status.TraceEntry{}, err)
			return
		}

		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		stop := context.AfterFunc(n.ctx, func() { cancel(n.Err()) })
		defer stop()

		n.transport.Trace(ctx, opts)(yield)
	}
}
