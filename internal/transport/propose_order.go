package transport

import (
	"cmp"
	"context"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/engine"
)

// maxWaitingCalls limits the proposals that wait in a proposalQueue for their first attempt. Further calls of
// Propose block. The engine limits those that wait for a retry.
const maxWaitingCalls = 1 << 16

// A proposalQueue holds the proposals that wait for an attempt, with Config.OrderProposals. It is empty while
// there is a leader that loses nothing. driver.mu guards it.
type proposalQueue struct {
	// waiting is sorted by proposeCall.place. A proposal without an attempt has the reason RetryNotSent.
	waiting    []engine.LostAttempt
	bytes      uint64    // the sum of LimitedBytes over waiting
	places     uint64    // the last place that was assigned
	submitting bool      // a proposal has left waiting, but may not have reached raft
	resumeAt   time.Time // the end of the pause after a drop

	slots chan struct{} // holds a value for each proposal that waits for its first attempt
	wake  chan struct{} // signaled when the first proposal may be due
}

// add puts a proposal in its place.
func (q *proposalQueue) add(l engine.LostAttempt) {
	i, _ := slices.BinarySearchFunc(q.waiting, l, func(a, b engine.LostAttempt) int {
		return cmp.Compare(a.Tag.(*proposeCall).place, b.Tag.(*proposeCall).place)
	})
	q.waiting = slices.Insert(q.waiting, i, l)
	q.bytes += l.Tag.(*proposeCall).LimitedBytes

	if l.Reason == engine.RetryDropped {
		q.resumeAt = time.Now().Add(engine.RetryPause)
	}
	chans.Signal(q.wake)
}

// attemptInOrder submits p at once if it cannot overtake another proposal, and queues it otherwise.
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
	pr.driver.lockForWrite()
	if p.LimitedBytes != 0 && !pr.driver.engine.Retries.MakeRoom(q.bytes, pr.cfg.MaxRetryBytes) {
		pr.driver.mu.Unlock()
		<-q.slots
		return raft.ErrProposalDropped
	}

	q.places++
	p.place = q.places

	isNext := len(q.waiting) == 0 && !q.submitting
	if isNext && pr.backoff() == 0 && pr.driver.engine.Retries.CanKeepOrder() {
		<-q.slots
		return pr.submitAndUnlock(ctx, p, window)
	}

	q.add(engine.LostAttempt{Tag: p, Reason: engine.RetryNotSent})
	pr.driver.mu.Unlock()
	return nil
}

// backoff returns how long first attempts must wait. The caller must hold driver.mu.
func (pr *proposer) backoff() time.Duration {
	return pr.driver.engine.Retries.Backoff(time.Since(pr.started))
}

// runQueue submits the queued proposals, one at a time.
func (pr *proposer) runQueue() {
	var resume <-chan time.Time
	for {
		select {
		case <-pr.queue.wake:
		case <-resume:
		case <-pr.ctx.Done():
			return
		}

		if pause := pr.drainQueue(); pause > 0 {
			resume = time.After(pause)
		}
	}
}

// drainQueue submits proposals until none is due, and returns what remains of the pause after a drop.
func (pr *proposer) drainQueue() (pause time.Duration) {
	q := &pr.queue
	for pr.ctx.Err() == nil {
		pr.driver.lockForWrite()
		pause = time.Until(q.resumeAt)
		if len(q.waiting) > 0 && q.waiting[0].Reason == engine.RetryNotSent {
			pause = max(pause, pr.backoff())
		}
		q.submitting = len(q.waiting) > 0 && pause <= 0 && pr.driver.engine.Retries.CanKeepOrder()
		if !q.submitting {
			pr.driver.mu.Unlock()
			break
		}
		pr.submitFirstAndUnlock()
	}
	return pause
}

// submitFirstAndUnlock removes the first proposal from the queue, and submits it unless it has expired. The
// caller must hold driver.mu.
func (pr *proposer) submitFirstAndUnlock() {
	q := &pr.queue
	first := q.waiting[0]
	q.waiting[0] = engine.LostAttempt{}
	q.waiting = q.waiting[1:]
	q.bytes -= first.Tag.(*proposeCall).LimitedBytes
	if first.Reason == engine.RetryNotSent {
		<-q.slots
	}

	// Stop waits for this goroutine, so it must not stay blocked in raft.
	p := first.Tag.(*proposeCall)
	ctx, cancel := p.retryContext()
	defer cancel()
	defer context.AfterFunc(pr.ctx, cancel)()
	if ctx.Err() != nil {
		pr.driver.mu.Unlock()
		return
	}

	pr.count(first.Reason)
	_ = pr.submitAndUnlock(ctx, p, p.window(ctx)) // Propose has already returned.
}
