package simulate

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// send passes raft's outgoing messages through the engine to the ports.
func (n *node) send(msgs []*raftpb.Message) {
	if n.attacker != nil {
		msgs = n.attack(msgs)
	}
	if len(msgs) == 0 {
		return
	}

	for _, m := range msgs {
		n.c.report.Messages++
		n.c.checks.emitted(n, m)
	}

	n.frames = n.eng.Send(n.instant(), msgs, n.frames[:0])
	for i := range n.frames {
		if engine.IsAttempt(n.frames[i].M) {
			continue // It comes from a batch, and not from raft.
		}
		n.c.checks.sent(n, n.frames[i].M)
		n.routed(&n.frames[i])
	}
	n.sentByRaft(msgs)

	n.take()
	if n.features.Outbox.HasBroadcast() {
		n.eng.Observe(n.instant(), nil)
	}
	n.publish()
	n.transmit(n.frames)
}

// transmit sends frames on the ports that the engine chose for them.
func (n *node) transmit(frames []engine.Frame) {
	for i := range frames {
		f := &frames[i]
		switch f.By {
		case engine.ByRow:
			n.c.report.RowMessages++
		case engine.ByTransfer:
			port := relayRoute
			if r, _ := n.eng.Router().Status(f.To); r.Up[directRoute] {
				port = directRoute
			}
			n.batches[port].Add(f.To, f.M, &wire.Label{Lane: fabric.LaneBulk, Class: fabric.ClassFIFO}, i)
		case directRoute, relayRoute:
			n.batches[f.By].Add(f.To, f.M, &f.Label, i)
		case engine.NoCarrier:
			n.eng.Lost(n.instant(), f)
		}
	}

	for port := range n.batches {
		n.sendBatch(port, frames)
	}
	n.features.Proposals.MarkSent(frames)
}

// sendBatch sends and empties the batch of a port, which was built from frames.
func (n *node) sendBatch(port int, frames []engine.Frame) {
	b := &n.batches[port]
	if len(b.Out) == 0 {
		return
	}

	for i := range b.Out {
		o := &b.Out[i]
		f := &frames[b.Ref(i, o.To[0])]
		n.assignTicket(port, o, ticket{of: o.Ticket, snapshot: f.By == engine.ByTransfer})
	}

	err := n.ports[port].Send(b.Out)
	for _, r := range n.refused(err) {
		if n.ticket(r.Ticket).snapshot {
			n.snapshotEnds(r.To, false)
		} else {
			n.eng.Refused(n.instant(), &frames[b.Ref(r.Index, r.To)], errors.Is(r.Err, fabric.ErrNoCredit))
		}
	}
	b.Reset()
}

// assignTicket gives a frame a unique ID (its ticket), under which the port reports delivery or
// loss. On direct links the ID is also used as the stream sequence number, by which the checkers
// identify the frame.
func (n *node) assignTicket(port int, o *fabric.Outgoing, t ticket) {
	if port == directRoute {
		n.c.streams++
		o.Stream = n.c.streams
		o.Ticket = n.c.streams
	} else {
		n.c.relayed++
		o.Ticket = n.c.relayed
	}
	n.tickets[o.Ticket] = t
}

// ticket looks up the record of a frame that was refused, lost or acknowledged at one destination.
// Records of frames that the engine tracks are not deleted, because the frame may have other
// destinations.
func (n *node) ticket(number uint64) ticket {
	t := n.tickets[number]
	if t.of == 0 || t.snapshot {
		delete(n.tickets, number)
	}
	return t
}

// refused returns the frames that a port rejected with err.
func (n *node) refused(err error) []fabric.Refusal {
	if err == nil {
		return nil
	}

	refused, ok := errors.AsType[*fabric.SendError](err)
	if !ok {
		n.must(err)
		return nil
	}

	for _, r := range refused.Refused {
		n.c.report.Refused++
		if errors.Is(r.Err, fabric.ErrNoCredit) {
			n.c.report.NoCredit++
		}
	}
	return refused.Refused
}

// snapshotEnds asynchronously reports the outcome of a snapshot transfer to raft.
func (n *node) snapshotEnds(to fabric.MemberID, arrived bool) {
	status := raft.SnapshotFailure
	if arrived {
		status = raft.SnapshotFinish
	}

	n.sim.After(0, func() {
		n.rn.ReportSnapshot(uint64(to), status)
		n.settle()
	})
}

// publish sends the member's row to the peers that need it.
func (n *node) publish() {
	for {
		row, port, to, ok := n.eng.NextRow(n.instant())
		if !ok {
			return
		}

		n.c.checks.published(n, &row)
		if err := n.ports[port].Publish(row, to); err != nil && !errors.Is(err, fabric.ErrClosed) {
			n.must(err)
		}
	}
}

// prefixAgreed marks a totally ordered frame. It is the first byte of the frame's per-destination
// prefix. The prefix carries fields that normally go in the frame header, because the
// simulator uses the header to identify frames for the checkers.
const prefixAgreed = 0xa0

func agreedPrefix(s *endpoint.Send) []byte {
	le := binary.LittleEndian
	b := []byte{prefixAgreed, byte(s.Class)}
	b = le.AppendUint64(b, s.Stream)
	b = le.AppendUint64(b, uint64(s.Timestamp.Time))
	return le.AppendUint32(b, s.Timestamp.Logical)
}

// agreedFrame returns a copy of f whose header has the fields that agreedPrefix encoded.
func agreedFrame(f *fabric.Frame) *fabric.Frame {
	le := binary.LittleEndian
	b := f.Prefix

	own := &fabric.Frame{Body: bytes.Clone(f.Body)}
	own.Class = fabric.Class(b[1])
	own.Has = fabric.HasTimestamp
	own.Stream = le.Uint64(b[2:])
	own.Timestamp = fabric.Timestamp{Time: int64(le.Uint64(b[10:])), Logical: le.Uint32(b[18:])}
	return own
}

// agreed sends a frame for totally ordered delivery.
func (n *node) agreed(a *engine.Action) {
	n.c.checks.orders.sent(n, a.Order)
	for _, d := range a.Deliveries {
		o := fabric.Outgoing{To: d.To, Body: a.Order.Body, Lane: a.Lane, Class: fabric.ClassUnordered}
		n.assignTicket(d.Port, &o, ticket{of: a.Ticket})
		for range d.To {
			o.Prefix = append(o.Prefix, agreedPrefix(a.Order))
		}

		for _, r := range n.refused(n.ports[d.Port].Send([]fabric.Outgoing{o})) {
			n.eng.Settled(n.instant(), r.To, a.Ticket, true)
		}
	}
}

var _ fabric.Handler = (*node)(nil)

// Deliver implements [fabric.Handler]. It decodes frames and passes them to the engine and raft.
func (n *node) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	n.deliver(from, frames, directRoute)
}

func (n *node) deliver(from fabric.MemberID, frames []fabric.Frame, port int) {
	direct := port == directRoute
	rank := n.c.member(from).rank
	for len(n.decoders) <= rank {
		n.decoders = append(n.decoders, new(wire.Decoder))
	}

	n.meet(from)
	for i := range frames {
		f := &frames[i]
		if len(f.Prefix) > 0 && f.Prefix[0] == prefixAgreed {
			n.eng.AgreedFrame(n.instant(), from, agreedFrame(f))
			continue
		}
		if wire.IsAuditFrame(f) {
			n.features.Audit.Frame(n.instant(), from, f.Body, direct)
			continue
		}

		m, h, err := n.decoders[rank].Receive(f, from, n.m.id)
		if err != nil {
			n.c.fail("codec", "%s: %v", n.m.id, err) // All members are honest, so this is a bug.
			return
		}
		n.receive(from, m, h)
	}

	n.eng.Heard(n.instant(), from, direct)
	n.settle()
}

// receive passes a decoded message to the engine and raft. h is set if the message is a forwarded
// proposal that carries a sequence number for deduplication.
func (n *node) receive(from fabric.MemberID, m *raftpb.Message, h wire.ProposalHeader) {
	switch {
	case h.Returned:
		n.eng.Returned(n.instant(), from, m, h.Until)
	case h.Number != 0 && !n.features.Proposals.IsNew(from, &h):
		// The proposal is a duplicate, or from or for an unknown instance.
	case n.c.cfg.library && m.GetType() == raftpb.MsgProp:
		n.sequence(from, m, h)
	case engine.IsAttempt(m):
		n.offerAttempt(from, m)
	default:
		n.c.trial.received(m, false)
		n.offer(from, m)
	}
}

// deliverOrdered passes a message that was delivered in order to raft. As in the transport, this
// happens after the current input.
func (n *node) deliverOrdered(a *wire.OrderedMessage) {
	m, err := a.Message(new(wire.Decoder))
	if err != nil {
		n.c.fail("codec", "%s: %v", n.m.id, err)
		return
	}

	n.c.report.OrderedMessages++
	n.c.trial.received(m, true)
	n.sim.After(0, func() {
		n.offer(fabric.MemberID(m.GetFrom()), m)
		n.settle()
	})
}

// offer passes a message to raft unless the engine holds it back.
func (n *node) offer(from fabric.MemberID, m *raftpb.Message) {
	pass := n.eng.Receive(n.instant(), from, m)
	if !pass {
		n.held = append(n.held, heldMessage{m: m, since: n.m.clock()})
		n.c.report.Held++
	}

	n.take() // Messages that were held earlier go first.
	if pass {
		n.step(m)
	}
}

// released records that a held message was passed to raft or discarded.
func (n *node) released(m *raftpb.Message) {
	if i := slices.IndexFunc(n.held, func(k heldMessage) bool { return k.m == m }); i >= 0 {
		n.c.checks.holds.released(n, &n.held[i])
		n.held = slices.Delete(n.held, i, i+1)
	}
}

// Row implements [fabric.Handler]. It converts a peer's row into raft
// messages.
func (n *node) Row(_ fabric.MemberID, row fabric.Row) {
	n.rowIn = row
	n.takeRow(&n.rowIn, directRoute)
}

func (n *node) takeRow(row *fabric.Row, port int) {
	n.meet(row.Owner)
	n.heard(row)

	msgs, err := n.eng.Row(n.instant(), row, port, n.rowMsgs[:0])
	if errors.Is(err, election.ErrRow) {
		// All members are honest, so an invalid row is a bug.
		n.c.fail(checkElections, "%s: %v", n.m.id, err)
	} else if err != nil && row.Incarnation == n.c.member(row.Owner).node.inc {
		// Errors are tolerated for a row that the sender published before its restart, which may
		// just have arrived late.
		n.c.fail("R1", "%s: %v", n.m.id, err)
	}

	n.take()
	for _, m := range msgs {
		n.c.checks.fromRow(n, m)
		n.step(m)
	}

	clear(msgs)
	n.rowMsgs = msgs[:0]
	n.settle()
}

// Gap implements [fabric.Handler]. The sender is notified of the loss too, and raft retransmits the
// missing data.
func (n *node) Gap(from fabric.MemberID, _ fabric.Gap) {
	n.c.report.Gaps++
	n.eng.Heard(n.instant(), from, true)
	n.settle()
}

// Link implements [fabric.Handler]. It reports the state of a direct link to the engine.
func (n *node) Link(peer fabric.MemberID, state fabric.LinkState) { n.link(peer, directRoute, state) }

func (n *node) link(peer fabric.MemberID, port int, state fabric.LinkState) {
	n.meet(peer)
	if state.Up {
		n.eng.Handshake(n.instant(), peer, state.Incarnation, n.c.member(peer).node.announced())
		n.features.Proposals.Authenticated(peer, state.Incarnation)
	}
	n.eng.Link(n.instant(), peer, port, state.Up)
	n.settle()
}

// Resolve implements [fabric.Handler]. It reports acknowledged and lost frames to the engine, and
// snapshot outcomes to raft.
func (n *node) Resolve(settled []fabric.Resolution) {
	for _, r := range settled {
		t := n.ticket(r.Ticket)
		if !r.Acked() {
			n.c.report.Lost++
		}
		if t.snapshot {
			n.snapshotEnds(r.To, r.Acked())
		}
		n.eng.Settled(n.instant(), r.To, t.of, !r.Acked())
	}
	n.sim.After(0, n.settle)
}
