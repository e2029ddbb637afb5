package transport

import (
	"context"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// maxWaitingCalls limits the proposals that wait in the engine's queue for their first attempt. Further calls of
// Propose block. The engine limits those that wait for a retry.
const maxWaitingCalls = 1 << 16

// A proposalQueue runs the engine's queue, with Config.OrderProposals.
type proposalQueue struct {
	slots chan struct{} // holds a value for each proposal that waits for its first attempt
	wake  chan struct{} // signaled when the first proposal is due
	// submitting means that a proposal has left the queue, but may not have reached raft. driver.mu guards it.
	submitting bool
}

// attemptInOrder queues p, and submits the proposals that are due.
func (pr *proposer) attemptInOrder(ctx context.Context, p *proposeCall) error {
	q := &pr.queue
	if !chans.Offer(q.slots, struct{}{}) {
		select {
		case q.slots <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		case <-pr.ctx.Done():
			return raft.ErrStopped
		}
	}

	window := p.window(ctx)
	c := &engine.Call{Entry: p.Entry, LimitedBytes: p.LimitedBytes}
	if p.Lost != nil || p.MayRetry != nil {
		c.Tag = p
	}

	pr.driver.lockForWrite()
	e, now := pr.driver.engine, pr.driver.now()
	if p.LimitedBytes != 0 && !e.Queue.Admit(now, 0) {
		pr.driver.mu.Unlock()
		<-q.slots
		return raft.ErrProposalDropped
	}

	c.Deadline = now.Mono + window
	e.Queue.Add(now, c)
	return pr.drainAndUnlock(ctx, now, c)
}

// runQueue submits the queued proposals when they become due.
func (pr *proposer) runQueue() {
	for chans.Await(pr.ctx, pr.queue.wake) {
		pr.driver.lockForWrite()
		_ = pr.drainAndUnlock(pr.ctx, pr.driver.now(), nil)
	}
}

// drainAndUnlock submits proposals until none is due, unless another goroutine does. The caller must hold driver.mu.
// ctx and the result belong to the call own, which may be nil.
func (pr *proposer) drainAndUnlock(ctx context.Context, now endpoint.Instant, own *engine.Call) (err error) {
	defer pr.driver.mu.Unlock()
	q, e := &pr.queue, pr.driver.engine
	if q.submitting {
		return nil
	}

	q.submitting = true
	defer func() { q.submitting = false }()
	for {
		unsent := e.Queue.Unsent()
		c := e.Queue.Next(now)
		for range unsent - e.Queue.Unsent() {
			<-q.slots
		}
		if c == nil {
			pr.driver.rearm(now)
			return err
		}

		p := &proposeCall{Proposal: Proposal{Entry: c.Entry, Unbound: func(ctx context.Context) error {
			return pr.raft.Process(ctx, &raftpb.Message{
				Type:    raftpb.MsgProp.Enum(),
				From:    new(uint64(pr.self())),
				Entries: []*raftpb.Entry{c.Entry},
			})
		}}}
		pr.count(c.Reason)
		if c == own {
			err = pr.submitAndUnlock(ctx, p, c.Deadline-now.Mono, c)
		} else {
			_ = pr.submitAndUnlock(pr.ctx, p, c.Deadline-now.Mono, c) // It fails only if the member stops.
		}

		pr.driver.lockForWrite()
		now = pr.driver.now()
	}
}
