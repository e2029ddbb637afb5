package raftdv

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/groupcommit"
	"github.com/raftdv/dv/internal/transport"
)

// A rawNode takes the place of a raft.Node. Its exported methods are those of that interface, and only queue
// inputs. Raft runs on the goroutine of Node.run, which also handles its Readys, so no caller reads from the
// storage, and no caller can recover from a panic of raft.
//
// Unlike a raft.Node, it holds the leader's attempts until Node.run releases them; see pace.go.
type rawNode struct {
	id      uint64
	logger  raft.Logger
	inbox   inbox
	ticks   atomic.Int32 // in the inbox
	stalled atomic.Bool  // unled is not empty

	// submit is Transport.Submit, and stepAttempts passes attempts to rn. They are set before Node.run starts.
	submit       func([]*transport.Call, []transport.Submitted) []transport.Submitted
	stepAttempts func([]*raftpb.Message)

	// Node.run owns the fields below.
	rn        *raft.RawNode
	spare     []input
	calls     []*transport.Call     // proposals that have left the inbox, but not reached the transport
	submitted []transport.Submitted // a buffer for the results of submit
	held      []*raftpb.Message     // attempts that have left the inbox
	heldBytes uint64
	unled     []transport.Submitted // other proposals, which wait for a leader
	led       chan struct{}         // if not nil, closed once raft has a leader
}

// newRawNode returns a rawNode that stops when stopped is closed. If bootstrap is set, it founds a cluster of peers.
func newRawNode(c *raft.Config, peers []raft.Peer, bootstrap bool, stopped <-chan struct{}) (_ *rawNode, err error) {
	if bootstrap && len(peers) == 0 {
		return nil, errors.New("start raft: no peers given: use RestartNode instead")
	}

	// Raft rejects its arguments by a panic.
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("start raft: %v", p)
		}
	}()
	rn, err := raft.NewRawNode(c)
	if err != nil {
		return nil, fmt.Errorf("start raft: %w", err)
	}

	// Like raft.StartNode, this continues with the existing log.
	if bootstrap {
		if err := rn.Bootstrap(peers); err != nil {
			c.Logger.Warningf("the peers of StartNode are ignored: %v", err)
		}
	}

	r := &rawNode{id: c.ID, logger: c.Logger, rn: rn}
	r.inbox.wake = make(chan struct{}, 1)
	r.inbox.stopped = stopped
	return r, nil
}

// drain passes the queued inputs to raft, but holds the attempts. Only Node.run may call it.
func (r *rawNode) drain() { r.process(r.inbox.take(r.spare)) }

// process handles inputs that have left the inbox, and keeps their slice for the next ones.
func (r *rawNode) process(inputs []input) {
	for _, in := range inputs {
		if in.call != nil {
			r.calls = append(r.calls, in.call)
			continue
		}

		// The calls are submitted together, but nothing that depends on their order may overtake them.
		if len(r.calls) > 0 && (in.f != nil || endsHolding(in.m)) {
			r.submitCalls()
		}
		if in.f != nil {
			in.f()
		} else {
			r.receive(in.m, time.Time{})
		}
	}
	if len(r.calls) > 0 {
		r.submitCalls()
	}
	clear(inputs)
	r.spare = inputs[:0]

	if len(r.unled) > 0 || r.led != nil {
		r.resume()
	}
}

// endsHolding reports whether m is a proposal that is no attempt, or a request to transfer leadership.
func endsHolding(m *raftpb.Message) bool {
	return m.GetType() == raftpb.MsgTransferLeader || (m.GetType() == raftpb.MsgProp && !engine.IsAttempt(m))
}

// receive passes m to raft, unless it is a proposal that must wait. until is as in transport.Submitted.
func (r *rawNode) receive(m *raftpb.Message, until time.Time) {
	switch {
	case engine.IsAttempt(m):
		r.held = append(r.held, m)
		r.heldBytes += dataSize(m.Entries)
	case m.GetType() == raftpb.MsgProp:
		r.unled = append(r.unled, transport.Submitted{Message: m, Until: until})
		r.resume()
	case m.GetType() == raftpb.MsgTransferLeader:
		r.release() // Raft would drop the earlier attempts during the transfer.
		r.step(m)
	default:
		r.step(m)
	}
}

// submitCalls passes the calls that have left the inbox to the transport, which also makes the retries that are due.
func (r *rawNode) submitCalls() {
	r.submitted = r.submit(r.calls, r.submitted[:0])
	clear(r.calls)
	r.calls = r.calls[:0]

	for _, s := range r.submitted {
		r.receive(s.Message, s.Until)
	}
	clear(r.submitted)
}

// submitLastCalls lets a follower that stops send the proposals that it has accepted. Node.run must have returned.
func (r *rawNode) submitLastCalls() {
	for _, in := range r.inbox.take(nil) {
		if in.call != nil {
			r.submit([]*transport.Call{in.call}, nil)
		}
	}
}

// resume reports whether raft has a leader, and if so, lets the proposals proceed that wait for one.
func (r *rawNode) resume() bool {
	if r.rn.BasicStatus().Lead == raft.None {
		r.stalled.Store(len(r.unled) > 0)
		return false
	}

	waited := r.stalled.Load()
	for _, p := range r.unled {
		if expired := waited && !p.Until.IsZero() && time.Now().After(p.Until); !expired {
			_ = r.stepProposal(p.Message)
		}
	}
	clear(r.unled)
	r.unled = r.unled[:0]
	r.stalled.Store(false)

	if r.led != nil {
		close(r.led)
		r.led = nil
	}
	return true
}

// stepProposal passes a proposal that is no attempt to raft.
func (r *rawNode) stepProposal(m *raftpb.Message) error {
	r.release() // It must not overtake earlier proposals (invariant X4).
	m.From = new(r.id)
	return r.rn.Step(m)
}

// serveUntil serves calls until it has received from c, or returns false when the node stops. Messages do not
// wake it, because raft's answers to them must wait for the next Ready. Only Node.run may call it.
func (r *rawNode) serveUntil(c <-chan struct{}) bool {
	for {
		select {
		case <-c:
			return true
		case <-r.inbox.listen(atOnce):
			// A peer's message would make raft read the storage, which the program's write may have locked.
			r.process(r.inbox.takeUrgent(r.spare))
		case <-r.inbox.stopped:
			return false
		}
	}
}

// step passes m to raft. Like a raft.Node, it ignores local messages, and responses of unknown members.
func (r *rawNode) step(m *raftpb.Message) { _ = r.rn.Step(m) }

// release passes the held attempts to raft. Only Node.run may call it.
func (r *rawNode) release() {
	if len(r.held) == 0 {
		return
	}

	r.stepAttempts(r.held)
	clear(r.held)
	r.held = r.held[:0]
	r.heldBytes = 0
}

func (r *rawNode) backlog() groupcommit.Backlog {
	return groupcommit.Backlog{Count: len(r.held), Bytes: r.heldBytes}
}

// call returns the result of calling f on the goroutine of Node.run, which must not be the caller's. After an
// error, f may still be called.
func call[T any](ctx context.Context, r *rawNode, f func() T) (result T, err error) {
	results := make(chan T, 1)
	if err := r.inbox.add(ctx, input{f: func() { results <- f() }}, atOnce); err != nil {
		return result, err
	}

	select {
	case result = <-results:
		return result, nil
	case <-ctx.Done():
		return result, ctx.Err()
	case <-r.inbox.stopped:
		return result, raft.ErrStopped
	}
}

// Step queues m. If m is an attempt and Step returns nil, stepAttempts gets it unless the node stops. Any other
// proposal blocks while earlier ones wait for a leader.
func (r *rawNode) Step(ctx context.Context, m *raftpb.Message) error {
	if m.GetType() != raftpb.MsgProp {
		return r.inbox.add(ctx, input{m: m}, forReady)
	}
	if engine.IsAttempt(m) {
		return r.inbox.add(ctx, input{m: m}, forAppend)
	}
	return r.addProposal(ctx, input{m: m}, atOnce)
}

// addProposal queues an input that may end up in unled. It blocks while earlier ones wait there.
func (r *rawNode) addProposal(ctx context.Context, in input, u urgency) error {
	if r.stalled.Load() {
		if err := r.withLeader(ctx, func() error { return nil }); err != nil {
			return err
		}
	}
	return r.inbox.add(ctx, in, u)
}

// withLeader returns the result of calling f on the goroutine of Node.run, as soon as raft has a leader.
func (r *rawNode) withLeader(ctx context.Context, f func() error) error {
	type outcome struct {
		err error
		led <-chan struct{} // not nil if there is no leader
	}

	for {
		o, err := call(ctx, r, func() outcome {
			if err := ctx.Err(); err != nil {
				return outcome{err: err}
			}
			if r.resume() {
				return outcome{err: f()}
			}

			if r.led == nil {
				r.led = make(chan struct{})
			}
			return outcome{led: r.led}
		})
		if err != nil {
			return err
		}
		if o.led == nil {
			return o.err
		}

		select {
		case <-o.led:
		case <-ctx.Done():
			return ctx.Err()
		case <-r.inbox.stopped:
			return raft.ErrStopped
		}
	}
}

func proposalOf(e *raftpb.Entry) *raftpb.Message {
	return &raftpb.Message{Type: raftpb.MsgProp.Enum(), Entries: []*raftpb.Entry{e}}
}

func (r *rawNode) Propose(ctx context.Context, data []byte) error {
	return r.withLeader(ctx, func() error { return r.stepProposal(proposalOf(&raftpb.Entry{Data: data})) })
}

func (r *rawNode) ProposeConfChange(ctx context.Context, cc raftpb.ConfChangeI) error {
	typ, data, err := raftpb.MarshalConfChange(cc)
	if err != nil {
		return err
	}

	return r.withLeader(ctx, func() error {
		_ = r.stepProposal(proposalOf(&raftpb.Entry{Type: typ.Enum(), Data: data})) // A raft.Node reports no drop.
		return nil
	})
}

func (r *rawNode) Campaign(ctx context.Context) error {
	return r.inbox.add(ctx, input{f: func() { _ = r.rn.Campaign() }}, atOnce)
}

func (r *rawNode) ForgetLeader(ctx context.Context) error {
	return r.inbox.add(ctx, input{f: func() { _ = r.rn.ForgetLeader() }}, atOnce)
}

func (r *rawNode) TransferLeadership(ctx context.Context, lead, transferee uint64) {
	m := &raftpb.Message{Type: raftpb.MsgTransferLeader.Enum(), From: &transferee, To: &lead}
	_ = r.inbox.add(ctx, input{m: m}, atOnce)
}

func (r *rawNode) Status() raft.Status {
	s, _ := call(context.Background(), r, r.rn.Status)
	return s
}

// maxTicks limits the ticks in the inbox, as in a raft.Node.
const maxTicks = 128

func (r *rawNode) Tick() {
	if r.ticks.Load() >= maxTicks {
		r.logger.Warningf("%x A tick missed to fire. Node blocks too long!", r.id)
		return
	}

	r.ticks.Add(1)
	r.inbox.post(func() {
		r.ticks.Add(-1)
		r.rn.Tick()
	})
}

// ReportUnreachable and ReportSnapshot concern messages of raft's Readys, so their calls end while raft is stuck.

func (r *rawNode) ReportUnreachable(id uint64) {
	r.inbox.post(func() { r.rn.ReportUnreachable(id) })
}

func (r *rawNode) ReportSnapshot(id uint64, status raft.SnapshotStatus) {
	r.inbox.post(func() { r.rn.ReportSnapshot(id, status) })
}
