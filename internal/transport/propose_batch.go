package transport

import (
	"runtime"
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
)

const (
	// minAttemptsToBatch is the number of open attempts from which proposals are submitted in batches. With
	// fewer, passing a proposal to another goroutine would only add to its latency.
	minAttemptsToBatch = 64
	// maxQueuedCalls bounds the calls that wait for a batch. Further calls submit their proposals themselves.
	maxQueuedCalls = 4096
)

// A callQueue holds the calls of Propose that wait to be submitted together. The proposals of a batch share the
// driver's lock, their datagrams and raft's work, and the goroutines of their requests need no stack for any of that.
type callQueue struct {
	calls chan *proposeCall
	// busy is true if at least minAttemptsToBatch attempts were open at the last Ready.
	busy atomic.Bool
}

// deferToBatch leaves the first attempt of p to runBatches if this member is busy, and reports whether it did.
func (pr *proposer) deferToBatch(p *proposeCall) bool {
	if !pr.batch.busy.Load() || pr.cfg.OrderProposals {
		return false
	}

	// With Until, the context may end as soon as Propose returns, although the caller still wants the proposal.
	isWaiting := p.Until.IsZero() && p.ctx.Err() == nil
	return isWaiting && isJoinable(p.Entry) && chans.Offer(pr.batch.calls, p)
}

// runBatches submits the calls that deferToBatch has queued.
func (pr *proposer) runBatches() {
	calls := make([]*proposeCall, 0, maxJoinedAttempts)
	for {
		select {
		case p := <-pr.batch.calls:
			calls = append(calls[:0], p)
		case <-pr.ctx.Done():
			return
		}

		// This goroutine runs right after the one that woke it. It yields, so that the other requests that are
		// ready to run can join the batch.
		if len(pr.batch.calls) == 0 {
			runtime.Gosched()
		}
		for len(calls) < maxJoinedAttempts && len(pr.batch.calls) > 0 {
			calls = append(calls, <-pr.batch.calls)
		}

		pr.submitBatch(calls)
		clear(calls)
	}
}

// submitBatch is like attempt for each of the calls whose caller still waits.
func (pr *proposer) submitBatch(calls []*proposeCall) {
	var own []*raftpb.Message
	s := scratches.Get().(*scratch)

	pr.driver.input(func(e *engine.Engine, now endpoint.Instant) {
		pr.driver.checkStall(now)
		for _, p := range calls {
			// An abandoned write could replace what its client has written since.
			if p.ctx.Err() != nil {
				continue
			}

			m, frames, bound := e.Propose(now, p.Entry, now.Mono+p.window(p.ctx), p, s.frames)
			s.frames = frames
			switch {
			case !bound:
				// Proposal.Unbound can block, so it needs a goroutine of its own, as a retry has. Its error then
				// surfaces only as the caller's timeout.
				pr.addLost([]engine.LostAttempt{{Tag: p, Reason: engine.RetryNotSent}})
			case m != nil:
				own = append(own, m)
			}
		}
	})
	pr.sender.transmit(s)

	// The callers' contexts do not apply. Raft blocks this step only once this member has stopped leading, and
	// then ignores the attempts, because their term has ended. An attempt that raft does not take is retried.
	if len(own) > 0 {
		_ = pr.stepper.stepAttempts(pr.ctx, nil, own...)
	}
}
