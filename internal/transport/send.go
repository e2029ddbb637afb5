package transport

import (
	"errors"
	"log/slog"
	"slices"
	"sync"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/transport/metrics"
)

// Send sends each message to the peer in its To field. It never blocks. Messages to
// member 0 and to unknown members are dropped. If a message cannot be sent, its peer is reported to
// raft as unreachable.
func (t *Transport) Send(msgs []*raftpb.Message) {
	s := scratches.Get().(*scratch)
	t.driver.input(func(e *engine.Engine, now endpoint.Instant) {
		s.frames = e.Send(now, msgs, s.frames)
		t.driver.publishInBackground()

		// Leaving the ordered frames to sender.run would cost a change of goroutine for each Ready.
		for a, ok := e.NextOrdered(now); ok; a, ok = e.NextOrdered(now) {
			s.ordered = append(s.ordered, a)
		}
	})

	// Encoding and system calls happen outside the driver's lock.
	t.sender.transmit(s)

	if slices.ContainsFunc(msgs, election.IsPeriodic) {
		t.links.CheckEarly()
	}
}

// A sender passes outgoing messages to ports, to the snapshotter or to the fallback, as the engine
// directs. It has no state of its own. Its transmit method runs on the goroutine that called Send.
type sender struct {
	*env
	ports     *portSet
	peers     *peerSet
	driver    *driver
	snapshots *snapshotter
}

// scratch holds the buffers for one call of Send. They can be reused afterwards, because ports copy
// what they send.
type scratch struct {
	frames  []engine.Frame
	ordered []engine.Action
	batches [8]wire.Batch // one batch for each port; there are fewer than 8 ports
}

var scratches = sync.Pool{New: func() any { return new(scratch) }}

// transmit sends each frame in s over the route that the engine chose for it, and returns s to the
// pool.
func (sn *sender) transmit(s *scratch) {
	numbered := false
	var diverted []*raftpb.Message
	for i := range s.frames {
		f := &s.frames[i]
		p := sn.peers.get(types.ID(f.To))
		switch {
		case f.By == engine.UnknownPeer:
			diverted = append(diverted, f.M) // The target is not a peer, but may be a remote.
		case p == nil: // The peer was removed after the engine's decision.
		case f.By == engine.ByTransfer:
			sn.snapshots.sendEmbedded(p, f.M)
		case f.By == engine.ByRow:
			// The engine has taken this message over, as in the next case. It only remains to count it.
			p.metrics.Sent(f.M.GetType(), metrics.FormRow)
		case f.By == engine.ByOrder:
			p.metrics.Sent(f.M.GetType(), metrics.FormOrdered)
		case f.By == engine.NoCarrier:
			if m := p.fallback.Prepare(f.M); m != nil {
				diverted = append(diverted, m)
				continue
			}
			p.metrics.SendFailed()
			sn.driver.input(func(e *engine.Engine, now endpoint.Instant) { e.Lost(now, f) })
		default: // f.By is the index of a port.
			b := &s.batches[f.By]
			if b.ShouldSendBefore(f.To, f.M, &f.Label) {
				sn.flush(s, int(f.By))
			}

			size := b.Add(f.To, f.M, &f.Label, i)
			p.metrics.Sent(f.M.GetType(), metrics.FormFrame)
			p.metrics.SentBytes(size)
			numbered = numbered || f.Proposal.Number != 0
		}
	}

	for port := range sn.ports.list {
		sn.flush(s, port)
	}

	for i := range s.ordered {
		sn.sendOrdered(&s.ordered[i])
	}

	if numbered {
		sn.markSent(s.frames)
	}
	if len(diverted) > 0 {
		sn.fallback.Send(diverted)
	}

	clear(s.frames)
	s.frames = s.frames[:0]
	clear(s.ordered)
	s.ordered = s.ordered[:0]
	scratches.Put(s)
}

// flush sends and resets the batch for the port with the given index, unless it is empty.
func (sn *sender) flush(s *scratch, port int) {
	b := &s.batches[port]
	if len(b.Out) == 0 {
		return
	}

	if err := sn.ports.list[port].Port.Send(b.Out); err != nil {
		sn.refused(s.frames, b, err)
	}
	b.Reset()
}

// markSent records that the forwarded proposals in frames were passed to a port.
func (sn *sender) markSent(frames []engine.Frame) {
	sn.driver.mu.Lock()
	defer sn.driver.mu.Unlock()
	sn.driver.engine.Proposals.MarkSent(frames)
}

// refused tells the engine which frames a port has rejected.
func (sn *sender) refused(frames []engine.Frame, b *wire.Batch, err error) {
	refused, ok := errors.AsType[*fabric.SendError](err)
	if !ok {
		sn.lg.Warn("failed to send a batch of raft messages", slog.Any("error", err))
		return
	}

	sn.driver.input(func(e *engine.Engine, now endpoint.Instant) {
		for _, r := range refused.Refused {
			f := &frames[b.Ref(r.Index, r.To)]
			if known := e.Refused(now, f, errors.Is(r.Err, fabric.ErrNoCredit)); known {
				continue
			}
			if p := sn.peers.get(types.ID(r.To)); p != nil {
				p.metrics.Dropped(f.Lane, r.Err)
				p.metrics.SendFailed()
			}
		}
	})
}

// run sends the frames that the engine produces outside of Send, in order: ordered frames, audit
// statements, queued appends and retransmissions.
func (sn *sender) run() {
	for chans.Await(sn.ctx, sn.driver.actions) {
		for sn.ctx.Err() == nil {
			var a engine.Action
			var ok bool
			sn.driver.input(func(e *engine.Engine, now endpoint.Instant) { a, ok = e.Next(now) })
			if !ok {
				break
			}
			sn.perform(&a)
		}
	}
}

// perform sends the frames of one of the engine's actions.
func (sn *sender) perform(a *engine.Action) {
	if a.Frame != nil {
		s := scratches.Get().(*scratch)
		s.frames = append(s.frames, *a.Frame)
		sn.transmit(s)
		sn.peers.get(types.ID(a.Frame.To)).countResent(a.Frame)
		return
	}

	if a.Audit != nil {
		// Ignore a send error, because a peer asks again for any statement that it has missed.
		_ = sn.ports.list[a.Port].Port.Send([]fabric.Outgoing{*a.Audit})
		return
	}
	sn.sendOrdered(a)
}

// sendOrdered sends the ordered frame of an action.
func (sn *sender) sendOrdered(a *engine.Action) {
	for _, d := range a.Deliveries {
		for _, to := range d.To {
			if p := sn.peers.get(types.ID(to)); p != nil {
				p.metrics.SentBytes(len(a.Order.Body))
			}
		}

		err := sn.ports.list[d.Port].Port.Send([]fabric.Outgoing{{
			To:        d.To,
			Body:      a.Order.Body,
			Lane:      a.Lane,
			Class:     a.Order.Class,
			Stream:    a.Order.Stream,
			Timestamp: a.Order.Timestamp,
			Ticket:    a.Ticket,
		}})

		// A port does not resolve a frame that it has refused, so report the loss in its place.
		if refused, ok := errors.AsType[*fabric.SendError](err); ok {
			sn.driver.input(func(e *engine.Engine, now endpoint.Instant) {
				for _, r := range refused.Refused {
					e.Settled(now, r.To, a.Ticket, true)
				}
			})
		}
	}
}

// countResent counts a retransmitted proposal. p may be nil.
func (p *peer) countResent(f *engine.Frame) {
	if p != nil && f.Proposal.Number != 0 {
		p.metrics.ProposalResent()
	}
}
