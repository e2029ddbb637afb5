package guard

import (
	"context"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/engine"
)

const (
	// maxCatchUpRounds limits how often a transfer waits for the successor to fetch the log, which keeps growing.
	maxCatchUpRounds = 4
	// briefCatchUp is the length of a round after which a transfer is expected to end within maxForwardedHold.
	briefCatchUp = maxForwardedHold / 2
)

// isCostlyToDrop reports whether the forwarded proposal m would not be retried, or is so large that the retries
// of a burst of its kind could time out.
func isCostlyToDrop(m *raftpb.Message) bool {
	isLarge := func(e *raftpb.Entry) bool { return len(e.GetData()) > maxSmallEntry }
	return !engine.IsAttempt(m) || slices.ContainsFunc(m.Entries, isLarge)
}

// postponeTransfer lets the successor catch up before a transfer begins, if a follower has recently forwarded a
// write that is costly to drop. It reports whether the transfer should still begin.
//
// A long transfer drops such writes, including those that wait in Pace, which stock etcd would have appended
// already. While the transfer is postponed, all writes are appended as usual.
func (n *Node) postponeTransfer(ctx context.Context, successor uint64) bool {
	request := n.transferRequests.Add(1)
	forwardedAt := n.costlyAt.Load()
	if forwardedAt == nil || time.Since(*forwardedAt) > n.repeatTransferFor {
		return true
	}

	// The caller's deadline must leave raft its usual time for the transfer itself.
	limit := n.repeatTransferFor
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)-n.electionTimeout)
	}
	waitCtx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	term := n.Node.Status().GetTerm()
	for range maxCatchUpRounds {
		began := time.Now()
		caughtUp := n.awaitCatchUp(waitCtx, successor)
		if !caughtUp || time.Since(began) <= briefCatchUp {
			break
		}
	}

	replaced := n.transferRequests.Load() != request
	return ctx.Err() == nil && !replaced && n.Node.Status().GetTerm() == term
}

// awaitCatchUp waits until the successor has the entries that this leader has stored or sent by now. It returns
// false if ctx is done first, or if the successor is not a follower of this member.
func (n *Node) awaitCatchUp(ctx context.Context, successor uint64) bool {
	status := n.Node.Status()
	target := lastIndex(&status)
	for {
		progress, follows := status.Progress[successor]
		if !follows || successor == status.ID {
			return false
		}
		if progress.Match >= target {
			return true
		}

		if !chans.Await(ctx, time.After(transferPollInterval)) {
			return false
		}
		status = n.Node.Status()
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
