package transport

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// A stepper passes received messages to Raft.Process. Most messages are passed on the goroutine
// that received them. Forwarded proposals are passed by one runProposals goroutine for each peer,
// except configuration changes that the program may hold, which runChanges passes. The run
// goroutine passes the messages that the engine has generated itself, or has withheld and then
// released.
type stepper struct {
	*env
	peers    *peerSet
	driver   *driver
	released releaseQueue
	changes  chan queuedChange
	finished finishedAttempts
}

// step passes a message to raft, unless the engine withholds or drops it.
func (st *stepper) step(ctx context.Context, m *raftpb.Message) error {
	return st.stepFrom(ctx, fabric.MemberID(m.GetFrom()), m)
}

// stepFrom is like step, but takes the sending peer explicitly, because the From field of a
// forwarded proposal may name any member.
func (st *stepper) stepFrom(ctx context.Context, from fabric.MemberID, m *raftpb.Message) error {
	return st.stepVia(ctx, from, m, (*engine.Engine).Receive)
}

// A receiveFunc is Engine.Receive, Engine.ReceiveUnidentified or Engine.ReceiveFallback.
type receiveFunc func(*engine.Engine, endpoint.Instant, fabric.MemberID, *raftpb.Message) bool

// stepVia is like stepFrom, but shows the message to the engine by calling receive.
func (st *stepper) stepVia(ctx context.Context, from fabric.MemberID, m *raftpb.Message, receive receiveFunc) error {
	p := st.peers.get(types.ID(from))
	if err := st.checkProposal(from, "", m); err != nil {
		if p != nil {
			p.refuse(err)
		}
		return nil
	}

	var pass bool
	st.driver.input(func(e *engine.Engine, now endpoint.Instant) { pass = receive(e, now, from, m) })
	if !pass {
		return nil
	}

	if st.cfg.HoldsConfChanges && IsConfChange(m) {
		st.queueChange(p, m)
		return nil
	}
	return st.stepMessage(ctx, p, m)
}

// stepMessage passes a single message to raft after the engine has let it through.
func (st *stepper) stepMessage(ctx context.Context, p *peer, m *raftpb.Message) error {
	if engine.IsAttempt(m) {
		return st.stepAttempts(ctx, p, m)
	}
	return st.stepAdmitted(ctx, p, []*raftpb.Message{m})
}

// stepAdmitted passes messages to raft after the engine has let them through. It first waits until
// all messages that were withheld earlier have reached raft, so that these do not overtake them.
func (st *stepper) stepAdmitted(ctx context.Context, p *peer, msgs []*raftpb.Message) (failed error) {
	// Count the messages as waiting for raft, so that their sender is not considered silent. A
	// proposal, which is always alone in its batch, is not counted, because it may wait a long time
	// for a leader.
	if len(msgs) > 0 && p != nil && msgs[0].GetType() != raftpb.MsgProp {
		p.inRaft.Add(1)
		st.driver.inRaft.Add(1)
		defer p.inRaft.Add(-1)
		defer st.driver.inRaft.Add(-1)
	}

	for _, m := range msgs {
		if drained := st.released.whenDrained(); drained != nil && p != nil {
			select {
			case <-drained:
			case <-ctx.Done():
				return ctx.Err()
			case <-st.ctx.Done():
				return st.ctx.Err()
			}
		}

		if err := st.raft.Process(ctx, m); err != nil {
			failed = err // The other messages do not depend on this one.
		}
	}
	return failed
}

// stepBatch calls stepAdmitted for a peer's messages and logs any error.
func (st *stepper) stepBatch(p *peer, msgs []*raftpb.Message) {
	st.logError(p, st.stepAdmitted(p.ctx, p, msgs))
}

func (st *stepper) stepOne(p *peer, m *raftpb.Message) {
	st.logError(p, st.stepFrom(p.ctx, p.member, m))
}

func (st *stepper) logError(p *peer, err error) {
	if err != nil && p.ctx.Err() == nil {
		st.lg.Warn("failed to process Raft message", slog.Any("error", err))
	}
}

// enqueueOrReturn is like enqueue, but sends a numbered proposal back if the queue is full, so that
// its sender can try again.
func (st *stepper) enqueueOrReturn(p *peer, m *raftpb.Message, h wire.ProposalHeader) error {
	err := st.enqueue(p, m)
	if h.Number != 0 && errors.Is(err, errProposalsFull) {
		st.driver.input(func(e *engine.Engine, now endpoint.Instant) { e.Proposals.Return(now, p.member, m, h) })
	}
	return err
}

// enqueueOrDrop queues a proposal that the engine has put in order. If the queue is full, the proposal is not
// sent back, because it would lose its place. The caller must hold driver.mu.
func (st *stepper) enqueueOrDrop(f engine.ForwardedProposal) {
	p := st.peers.get(types.ID(f.From))
	if p == nil {
		return
	}

	if !chans.Offer(p.proposals, f.Message) {
		p.metrics.Refused(wire.RefusedBusy)
	}
}

// enqueue queues a proposal for runProposals.
func (st *stepper) enqueue(p *peer, m *raftpb.Message) error {
	if !chans.Offer(p.proposals, m) {
		return &wire.RefusedError{From: p.member, Reason: wire.RefusedBusy, Err: errProposalsFull}
	}
	return nil
}

func (st *stepper) isNewProposal(from fabric.MemberID, h *wire.ProposalHeader) bool {
	st.driver.mu.Lock()
	defer st.driver.mu.Unlock()
	return st.driver.engine.Proposals.IsNew(from, h)
}

// run passes the messages in the releaseQueue to raft. It has its own goroutine because raft may
// block.
func (st *stepper) run() {
	for chans.Await(st.ctx, st.released.queued) {
		st.drainReleased()
	}
}

// drainReleased steps released messages until none is left.
func (st *stepper) drainReleased() {
	for {
		items, lost := st.released.next()
		if len(items) == 0 {
			return
		}
		if lost > 0 {
			st.lg.Warn("dropped queued messages because raft is not accepting them; its loop or its disk may be stuck",
				st.idField(), slog.Int("lost", lost))
		}

		for _, it := range items {
			if !it.Campaign || st.mayCampaign(it.at) {
				st.stepReleased(it.Message)
			}
		}
	}
}

// mayCampaign reports whether a request to campaign, queued at the given time, is still valid. The
// request expires when the other members stop waiting for this member's campaign, or when the
// election mode is switched off.
func (st *stepper) mayCampaign(since time.Duration) bool {
	st.driver.mu.Lock()
	defer st.driver.mu.Unlock()

	a := st.driver.engine.Arbiter()
	state := a.State()
	return state.Mode == election.On && state.Nominated && time.Since(st.started) <= since+a.AttemptTimeout()
}

func (st *stepper) stepReleased(m *raftpb.Message) {
	ctx := st.ctx
	if p := st.peers.get(types.ID(m.GetFrom())); p != nil {
		ctx = p.ctx
	}

	if err := st.raft.Process(ctx, m); err != nil && ctx.Err() == nil {
		st.lg.Warn("failed to process Raft message", slog.Any("error", err))
	}
}

// maxReleaseQueue limits the length of a releaseQueue. When it overflows, the oldest messages are
// dropped, which raft tolerates.
const maxReleaseQueue = 4096

// A releaseQueue holds messages for raft that do not come straight from the network: those that the
// arbiter withheld and has now released, and its own requests to campaign.
type releaseQueue struct {
	// busy is set while messages are queued or being stepped. It is written under mu, and read
	// without it for every received message.
	busy    atomic.Bool
	mu      sync.Mutex // guards the fields below
	items   []releasedMessage
	lost    int             // messages dropped since the last call of next
	drained chans.Broadcast // woken when busy is cleared
	queued  chan struct{}   // signaled when items is not empty
}

type releasedMessage struct {
	engine.ToRaft
	at time.Duration
}

func (q *releaseQueue) init() { q.queued = make(chan struct{}, 1) }

func (q *releaseQueue) add(msgs []engine.ToRaft, now time.Duration) {
	q.mu.Lock()
	for _, m := range msgs {
		q.items = append(q.items, releasedMessage{ToRaft: m, at: now})
	}
	if n := len(q.items) - maxReleaseQueue; n > 0 {
		q.items = append(q.items[:0], q.items[n:]...)
		q.lost += n
	}
	q.busy.Store(true)
	q.mu.Unlock()

	chans.Signal(q.queued)
}

// next removes and returns the queued messages, along with the number dropped since the previous
// call. If the queue is empty, all earlier messages have been stepped, so next marks the queue as
// drained.
func (q *releaseQueue) next() (items []releasedMessage, lost int) {
	q.mu.Lock()
	defer q.mu.Unlock()

	items = q.items
	lost = q.lost
	q.items = nil
	q.lost = 0

	if len(items) == 0 {
		q.busy.Store(false)
		q.drained.Wake()
	}
	return items, lost
}

// whenDrained returns a channel that is closed once all queued messages have been stepped, or nil
// if there are none.
func (q *releaseQueue) whenDrained() <-chan struct{} {
	if !q.busy.Load() {
		return nil
	}

	// Check again under the lock. If the queue has drained meanwhile, nobody would close the channel.
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.busy.Load() {
		return nil
	}
	return q.drained.Next()
}
