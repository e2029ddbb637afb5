package guard

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/etcd/peek"
)

const (
	// transferPollInterval is how often a transfer is checked. Raft reports neither its end nor the
	// successor's progress.
	transferPollInterval = 10 * time.Millisecond
	// maxForwardedHold is the time from the start of a transfer in which forwarded proposals are held. It
	// covers an ordinary transfer, which then loses no write of a follower that does not retry.
	maxForwardedHold = 100 * time.Millisecond
)

// A transfer is a request to transfer leadership, during which no proposal is appended.
type transfer struct {
	successor uint64
	began     time.Time
	replaced  chan struct{} // closed by the next request
	done      chan struct{} // closed when the transfer has ended
	lastRound atomic.Bool   // set when a proposal cannot wait for a repetition
}

// TransferLeadership implements raft.Node. Raft abandons a transfer after an election timeout, which is
// too short for a successor that must first fetch a burst of writes. Until ctx is done, the transfer is
// therefore repeated if that costs writes little time. As in raft, it replaces an earlier transfer. The call
// blocks while the transfer is postponed. See docs/design/requests.md#transfers.
func (n *Node) TransferLeadership(ctx context.Context, lead, successor uint64) {
	if !n.postponeTransfer(ctx, successor) {
		return
	}

	t := &transfer{
		successor: successor,
		began:     time.Now(),
		replaced:  make(chan struct{}),
		done:      make(chan struct{}),
	}
	if previous := n.transfer.Swap(t); previous != nil {
		close(previous.replaced)
		<-previous.done
	}

	n.Node.TransferLeadership(ctx, lead, successor)
	go func() {
		n.superviseTransfer(ctx, t)
		n.transfer.CompareAndSwap(t, nil)
		close(t.done)
	}()
}

// superviseTransfer returns when the transfer that raft has just begun has ended and will not be repeated.
func (n *Node) superviseTransfer(ctx context.Context, t *transfer) {
	status := n.Node.Status()
	if status.LeadTransferee != t.successor {
		return // Raft has ignored or forwarded the request.
	}

	// In a later term, raft ignores this message instead of forwarding it to the new leader.
	term := status.GetTerm()
	transferTo := func(id uint64) {
		m := &raftpb.Message{Type: raftpb.MsgTransferLeader.Enum(), From: &id, Term: &term}
		_ = n.Node.Step(context.WithoutCancel(ctx), m) // It fails only if raft has stopped.
	}

	lastRepeat := time.Now().Add(n.repeatTransferFor)
	progress := catchUp{
		successor:     t.successor,
		electionTicks: n.electionTicks,
		match:         status.Progress[t.successor].Match,
	}
	for repeated := false; ; {
		if !chans.AwaitUnless(t.replaced, time.After(transferPollInterval)) {
			return
		}

		status = n.Node.Status()
		leads := status.RaftState == raft.StateLeader && status.GetTerm() == term
		abandoned := status.LeadTransferee == raft.None
		redirected := !abandoned && status.LeadTransferee != t.successor
		if !leads || redirected {
			return
		}

		// A write that is appended while the successor campaigns makes it lose, and leaves no leader. The
		// end of the request therefore aborts nothing, and a campaign may outlast lastRepeat.
		campaigns := status.Progress[t.successor].Match >= status.GetCommit() && !hasUncommitted(&status)
		inTime := campaigns || time.Now().Before(lastRepeat)
		requested := ctx.Err() == nil && inTime && !t.lastRound.Load()
		worthWaiting := progress.observe(&status, n.ticks.Load())
		switch {
		case abandoned && requested && worthWaiting:
			transferTo(t.successor)
			repeated = true
		case abandoned:
			return
		case repeated && !worthWaiting:
			transferTo(status.ID) // A transfer to the leader itself ends the one in progress.
			return
		}
	}
}

// Status implements raft.Node. A transfer counts as in progress between its repetitions too.
func (n *Node) Status() raft.Status {
	status := n.Node.Status()
	if t := n.transfer.Load(); t != nil && status.RaftState == raft.StateLeader {
		status.LeadTransferee = cmp.Or(status.LeadTransferee, t.successor)
	}
	return status
}

// Transferring reports whether a requested transfer of leadership is in progress. It does not block.
func (n *Node) Transferring() bool { return n.transfer.Load() != nil }

// awaitTransfer blocks one of this member's own proposals until no requested transfer is in progress, as raft
// does while it has no leader. Raft would drop the proposal, or append it between two repetitions, so that the
// successor would have more to fetch. The release of a lock is not held.
func (n *Node) awaitTransfer(ctx context.Context, entries ...*raftpb.Entry) error {
	for t := n.transfer.Load(); t != nil; t = n.transfer.Load() {
		if t.endForRelease(entries) {
			return nil
		}

		if !chans.Await(ctx, t.done) {
			return ctx.Err()
		}
	}
	return nil
}

// isForwarded reports whether the proposal m comes from another member.
func isForwarded(m *raftpb.Message) bool { return m.GetFrom() != m.GetTo() }

// admitForwarded reports whether the forwarded proposal m may be passed to raft. If not, the caller drops it, as
// raft does during a transfer.
//
// Only the proposer knows whether the client still waits. If m were held until a slow transfer ends, it and the
// proposals that are queued behind it could replace values that their clients have written since.
func (n *Node) admitForwarded(m *raftpb.Message) bool {
	if isCostlyToDrop(m) {
		n.costlyAt.Store(new(time.Now()))
	}

	if t := n.transfer.Load(); t != nil {
		chans.AwaitUnless(t.done, time.After(maxForwardedHold-time.Since(t.began)))
	}

	t := n.transfer.Load()
	if t == nil {
		return true
	}

	// Only attempts are retried. Other writes must not be lost for longer than in one transfer of raft's.
	if !engine.IsAttempt(m) {
		t.lastRound.Store(true)
	}
	t.endForRelease(m.Entries)
	return false
}

// endForRelease ends the repetitions if one of the entries may release a lock, and reports whether that is so.
// The server releases the lock of a canceled call by itself, and retries that for only two seconds.
func (t *transfer) endForRelease(entries []*raftpb.Entry) bool {
	releases := slices.ContainsFunc(entries, func(e *raftpb.Entry) bool { return peek.MayReleaseLock(e.GetData()) })
	if releases {
		t.lastRound.Store(true)
	}
	return releases
}

// Propose implements raft.Node. It blocks during a transfer of leadership.
func (n *Node) Propose(ctx context.Context, data []byte) error {
	if err := n.awaitTransfer(ctx, &raftpb.Entry{Data: data}); err != nil {
		return err
	}
	return n.Node.Propose(ctx, data)
}

// A catchUp decides whether a successor is worth waiting for. It measures time in raft's ticks, which
// stop while the leader's own raft loop is stalled.
type catchUp struct {
	successor     uint64
	electionTicks int64

	match     uint64 // the successor's last acknowledged index
	stalledAt int64  // when the successor counts as stalled, unless match advances
	tooSlowAt int64  // when the successor has kept writes waiting for too long
}

// observe takes the leader's status at the given tick, and reports whether writes may go on waiting.
//
// While the leader has uncommitted entries, a new write would wait for them even without a transfer. After
// that, the successor has half an election timeout to catch up, and then as much to campaign.
func (c *catchUp) observe(status *raft.Status, now int64) bool {
	match := status.Progress[c.successor].Match
	advanced := match > c.match
	if advanced {
		c.match = match
		c.stalledAt = now + c.electionTicks
	}

	justCaughtUp := advanced && match >= status.GetCommit()
	if justCaughtUp || hasUncommitted(status) {
		c.tooSlowAt = now + c.electionTicks/2
	}
	return now < min(c.stalledAt, c.tooSlowAt)
}

// hasUncommitted reports whether the leader with the given status has stored or sent an entry that is not
// committed yet.
func hasUncommitted(status *raft.Status) bool { return lastIndex(status) > status.GetCommit() }
