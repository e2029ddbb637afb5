package transport

import (
	"slices"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/internal/transport/peerhttp"
	"github.com/raftdv/dv/internal/transport/snapshot"
)

// A receiver handles the callbacks of one port. They run on the port's goroutines. Its only state is
// the port's inbox in each peer.
type receiver struct {
	*env
	port      *network.Fabric
	peers     *peerSet
	driver    *driver
	stepper   *stepper
	inOrder   *orderedStepper
	snapshots *snapshotter
	router    *router
}

// An inbox holds the buffers that are reused between a port's callbacks for one peer.
type inbox struct {
	wire.Decoder
	msgs   []*raftpb.Message
	agreed []fabric.Frame
}

// Deliver decodes a batch of frames, lets the engine filter the messages, and passes those that the
// engine admits to raft. It blocks while raft does; see backpressure.go.
func (r *receiver) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	p := r.peers.get(types.ID(from))
	if p == nil || p.links.Paused() {
		return
	}

	direct := r.port.Name != mesh.FabricRelay
	in := &p.inboxes[r.port.Index]
	in.msgs = in.msgs[:0]

	size := 0
	for i := range frames {
		f := &frames[i]
		size += len(f.Prefix) + len(f.Body)
		if f.Class >= fabric.ClassAgreed {
			// The engine keeps an ordered frame until its turn, but the port reuses the buffer.
			in.agreed = append(in.agreed, fabric.Frame{Header: f.Header, Body: slices.Clone(f.Body)})
			continue
		}

		if wire.IsAuditFrame(f) {
			if !p.links.Provisional() {
				r.driver.input(func(e *engine.Engine, now endpoint.Instant) {
					e.Audit.Frame(now, from, f.Body, direct)
				})
			}
			continue
		}

		m, err := r.decode(p, &in.Decoder, f)
		if err != nil {
			p.refuse(err)
		} else if m != nil {
			in.msgs = append(in.msgs, m)
		}
	}
	p.metrics.ReceivedBytes(size)

	// The whole batch shares one input, and thus one lock and one reading of the clock.
	r.driver.input(func(e *engine.Engine, now endpoint.Instant) {
		e.Heard(now, from, direct)
		in.msgs = slices.DeleteFunc(in.msgs, func(msg *raftpb.Message) bool { return !e.Receive(now, from, msg) })
	})

	r.stepper.stepBatch(p, in.msgs)
	clear(in.msgs) // The inbox must not keep the entries alive.

	// The appends with which a follower catches up are sent directly, and precede the ordered ones.
	if len(in.agreed) > 0 {
		r.inOrder.receive(p, in.agreed)
		clear(in.agreed)
		in.agreed = in.agreed[:0]
	}
}

// decode processes one frame. It returns the message to pass to raft, or nil if the frame was a
// duplicate or has been passed to another component.
func (r *receiver) decode(p *peer, d *wire.Decoder, f *fabric.Frame) (*raftpb.Message, error) {
	if snapshot.IsFrame(f) {
		return nil, r.snapshots.transfers.Receive(snapshotPeer{peer: p, driver: r.driver}, f)
	}
	if peerhttp.IsFrame(f) {
		return nil, p.receiveHTTP(f)
	}

	m, h, err := d.Receive(f, p.member, r.self())
	if err != nil {
		return nil, err
	}

	if h.Returned {
		if h.Sender != r.incarnation {
			return nil, wire.Refused(p.member, wire.RefusedUnsafe,
				"the peer sent back a forwarded proposal of another run of this member "+
					"(incarnation %d, current incarnation %d)", h.Sender, r.incarnation)
		}

		// This member will send the proposal again in its own name, and the peer may have changed it. That
		// is not certain, because the peer returns a proposal unchecked, so the peer is not reported.
		// An attempt is retried with the original entry instead.
		if err := r.stepper.checkEntries(m); err != nil && !engine.IsAttempt(m) {
			return nil, wire.Refused(p.member, wire.RefusedUnsafe,
				"the peer sent back a forwarded proposal that cannot be applied: %w", err)
		}
		r.driver.input(func(e *engine.Engine, now endpoint.Instant) { e.Returned(now, p.member, m, h.Until) })
		return nil, nil
	}

	// A numbered proposal is resent if its ack is lost, and raft would append it twice.
	if h.Number != 0 && !r.stepper.isNewProposal(p.member, &h) {
		return nil, nil
	}
	if engine.IsCancellation(m) {
		return nil, nil
	}

	p.metrics.Received(m.GetType(), metrics.FormFrame)
	if m.GetType() != raftpb.MsgProp {
		return m, nil
	}

	if r.cfg.OrderProposals {
		r.driver.input(func(e *engine.Engine, now endpoint.Instant) { e.Proposals.Sequence(now, p.member, m, h) })
		return nil, nil
	}
	return nil, r.stepper.enqueueOrReturn(p, m, h)
}

// Gap counts lost frames. No other action is needed, because the sender learns of the loss too and
// raft retransmits.
func (r *receiver) Gap(from fabric.MemberID, gap fabric.Gap) {
	if p := r.peers.get(types.ID(from)); p != nil {
		p.metrics.Gap(gap)
	}
}

// Row handles a new version of a peer's row. It reconstructs the raft messages that the change stands
// for, such as append responses, and passes them to raft.
func (r *receiver) Row(from fabric.MemberID, row fabric.Row) {
	p := r.peers.get(types.ID(from))
	if p == nil || p.links.Paused() {
		return
	}

	in := &p.inboxes[r.port.Index]
	var err error
	r.driver.input(func(e *engine.Engine, now endpoint.Instant) {
		in.msgs, err = e.Row(now, &row, r.port.Index, in.msgs[:0])
	})

	for _, m := range in.msgs {
		p.metrics.Received(m.GetType(), metrics.FormRow)
	}
	r.stepper.stepBatch(p, in.msgs)
	clear(in.msgs)
	if err != nil {
		p.refuse(err)
	}
}

// Resolve handles a port's reports that sent frames were acknowledged or lost. Losses are always
// reported. Acks are reported only if the sender asked for them, which it does for snapshots, HTTP
// requests, totally ordered messages, proposals and large appends.
func (r *receiver) Resolve(settled []fabric.Resolution) {
	r.driver.input(func(e *engine.Engine, now endpoint.Instant) {
		for i := range settled {
			s := &settled[i]
			if r.port.Name == mesh.FabricBulk && s.Lane == fabric.LaneAppend && !s.Acked() {
				e.LostOnBulk(now, s.To, s.Ticket)
				continue
			}

			wasMessage := e.Settled(now, s.To, s.Ticket, !s.Acked())
			if !wasMessage || s.Acked() {
				continue
			}
			if p := r.peers.get(types.ID(s.To)); p != nil {
				p.metrics.Dropped(s.Lane, s.Err)
				p.metrics.SendFailed()
			}
		}
	})

	// The other owners of tickets are told without driver.mu, which they may need themselves.
	for i := range settled {
		s := &settled[i]
		switch owner, _ := wire.SplitTicket(s.Ticket); owner {
		case wire.RequestTickets:
			if p := r.peers.get(types.ID(s.To)); p != nil {
				p.requests.Settled(s.Ticket, s.Acked())
			}
		case wire.SnapshotTickets:
			r.snapshots.settled(r.port, s)
		}
	}
}

// Link handles a change of a link's state, which may change the peer's route.
func (r *receiver) Link(id fabric.MemberID, state fabric.LinkState) {
	p := r.peers.get(types.ID(id))
	switch {
	case p == nil:
	case r.port.Name == mesh.FabricBulk:
		r.router.bulkLinkChanged(p, state)
	default:
		r.router.linkChanged(p, r.port, state)
	}
}
