package guard

import (
	"context"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/base/chans"
)

const (
	// catchUpPollInterval is how often the successor's progress is checked. Raft does not report it.
	catchUpPollInterval = 10 * time.Millisecond
	// maxCatchUpRounds limits how often a transfer waits for the successor to fetch the log, which keeps growing.
	maxCatchUpRounds = 4
	// briefCatchUp is the length of a round after which the successor is close enough for a transfer.
	briefCatchUp = 50 * time.Millisecond
)

type shutdownKey struct{}

// ForShutdown returns a context for the transfer of a leader that shuts down, whose successor no operator has chosen.
func ForShutdown(ctx context.Context) context.Context {
	return context.WithValue(ctx, shutdownKey{}, true)
}

// TransferLeadership implements raft.Node. Raft drops writes during a transfer, and abandons it after an
// election timeout, which is too short for a successor that must first fetch a burst of writes. The call
// therefore blocks until the successor has nearly caught up, and writes are appended as usual meanwhile. As in
// raft, a later call replaces an earlier one. See docs/design/requests.md#transfers.
func (n *Node) TransferLeadership(ctx context.Context, lead, successor uint64) {
	request := n.transferRequests.Add(1)
	term := n.Status().GetTerm()

	end := n.links.BeginTransferRequest(ctx, successor, ctx.Value(shutdownKey{}) == nil)
	defer end()
	n.awaitSuccessor(ctx, successor)

	// In a later term, raft would forward the request, and depose the new leader.
	replaced := n.transferRequests.Load() != request
	if ctx.Err() == nil && !replaced && n.Status().GetTerm() == term {
		n.Node.TransferLeadership(ctx, lead, successor)
	}
}

// awaitSuccessor waits for a bounded time until the successor has nearly caught up.
func (n *Node) awaitSuccessor(ctx context.Context, successor uint64) {
	// The caller's deadline must leave raft its usual time for the transfer itself.
	limit := n.postponeFor
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)-n.electionTimeout)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	for range maxCatchUpRounds {
		began := time.Now()
		caughtUp := n.awaitCatchUp(ctx, successor)
		if !caughtUp || time.Since(began) <= briefCatchUp {
			return
		}
	}
}

// awaitCatchUp waits until the successor has the entries that this leader has stored or sent by now. It returns
// false if ctx is done first, or if the successor is not a follower of this member.
func (n *Node) awaitCatchUp(ctx context.Context, successor uint64) bool {
	status := n.Status()
	target := lastIndex(&status)
	for {
		progress, follows := status.Progress[successor]
		if !follows || successor == status.ID {
			return false
		}
		if progress.Match >= target {
			return true
		}

		if !chans.Await(ctx, time.After(catchUpPollInterval)) {
			return false
		}
		status = n.Status()
	}
}

// lastIndex returns the index of the last entry that the leader with the given status has stored or sent.
func lastIndex(status *raft.Status) uint64 {
	var last uint64
	for _, progress := range status.Progress {
		last = max(last, progress.Next-1)
	}
	return last
}
