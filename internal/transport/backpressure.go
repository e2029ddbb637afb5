package transport

import (
	"errors"
	"slices"
	"sync"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
)

// Back-pressure works as follows. Send never blocks, so a slow peer cannot stall raft's loop.
//
//  1. A receiver calls Raft.Process on the port's goroutine (step.go). While that blocks, the port
//     delivers nothing more from that peer and returns no flow-control credit.
//  2. The sending port queues frames up to a limit per lane, which package mesh sets for the stream
//     fabric. It then rejects them with fabric.ErrNoCredit.
//  3. The sender passes rejected frames to the engine (sender.refused), and the receiver does the
//     same for frames that were not acknowledged in time (receiver.Resolve). The engine queues
//     large appends itself, so that a port rarely has to reject one.
//  4. The engine decides which losses raft must learn of, and an unreachableReporter calls
//     Raft.ReportUnreachable. The leader then probes the follower instead of streaming to it.
//
// Forwarded proposals bypass step 1, because raft blocks on them while it has no leader. They wait
// in a bounded queue for each peer (stepper.enqueue), and are returned to their sender when that
// queue is full.

var errProposalsFull = errors.New(
	"forwarded proposal queue is full, probably because there is no leader; the sender will retry")

// An unreachableReporter calls Raft.ReportUnreachable on its own goroutine, because a loss may be
// detected on raft's goroutine. It coalesces the reports for each peer.
type unreachableReporter struct {
	*env
	peers *peerSet
	wake  chan struct{} // signaled when pending is not empty

	mu      sync.Mutex // guards pending
	pending []fabric.MemberID
}

// add schedules a report for each of the given peers.
func (r *unreachableReporter) add(ids []fabric.MemberID) {
	r.mu.Lock()
	for _, id := range ids {
		if !slices.Contains(r.pending, id) {
			r.pending = append(r.pending, id)
		}
	}
	r.mu.Unlock()

	chans.Signal(r.wake)
}

// run calls Raft.ReportUnreachable for each pending peer, until the transport stops.
func (r *unreachableReporter) run() {
	for chans.Await(r.ctx, r.wake) {
		r.mu.Lock()
		ids := r.pending
		r.pending = nil
		r.mu.Unlock()

		for _, id := range ids {
			if r.peers.get(types.ID(id)) != nil && r.ctx.Err() == nil {
				r.raft.ReportUnreachable(uint64(id))
			}
		}
	}
}
