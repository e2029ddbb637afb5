package engine

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/reach"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/ordered"
)

// The following constants are the values of Frame.By that are not port indexes.
const (
	// NoCarrier means that no port can carry the message. The caller sends it over rafthttp if that
	// is allowed, and otherwise calls Lost.
	NoCarrier = reach.None
	// ByRow and ByOrder mean that the caller has nothing to send, because the engine has already
	// encoded the message in this member's published state (its row) or sent it with ordered
	// delivery.
	ByRow   = -2
	ByOrder = -3
	// ByTransfer means that the message is a snapshot, which the caller transfers itself.
	ByTransfer = -4
	// UnknownPeer means that the destination is not a known peer.
	UnknownPeer = -5
)

// A Frame is a raft message together with the way in which it is sent.
type Frame struct {
	To fabric.MemberID
	// By is an index into Config.Ports, or one of NoCarrier, ByRow, ByOrder, ByTransfer and
	// UnknownPeer.
	By int
	M  *raftpb.Message
	wire.Label
}

// An Action is a transmission that the caller must make. Exactly one of Order, Frame and Audit is
// set. Order is an ordered frame, to be sent under the ID Ticket as listed in Deliveries, which is
// empty if no destination is reachable. Frame is a raft message that the engine generates or
// resends. Audit is an audit frame, to be sent on Port.
type Action struct {
	Order      *ordered.Send
	Deliveries []Delivery
	Ticket     uint64

	Frame *Frame

	Audit *fabric.Outgoing
	Port  int
}

// A Delivery lists the destinations of an ordered frame on one port.
type Delivery struct {
	Port int
	To   []fabric.MemberID
}

// Next returns the next action, or false if there is none. Only one goroutine at a time may execute
// actions, and it must keep their order.
func (e *Engine) Next(now ordered.Instant) (a Action, ok bool) {
	e.begin(now)
	for len(e.actions) > 0 {
		a, e.actions = e.actions[0], e.actions[1:]
		if f := a.Frame; f != nil {
			if p := e.peer(f.To); f.Proposal.Number != 0 && p != nil && e.now.Mono < p.fullUntil {
				e.proposals.refused(e, f.Ticket)
				continue
			}
			return a, true
		}
		if a.Audit != nil {
			return a, true
		}
		var lost []fabric.MemberID
		a.Deliveries, a.Ticket, lost = e.splitOrder(a.Order)
		for _, to := range lost {
			e.settleOrder(to, a.Ticket, true)
		}
		return a, true
	}
	e.actions = nil
	return a, false
}

// Waiting reports whether actions are queued for Next.
func (e *Engine) Waiting() bool { return len(e.actions) > 0 }

// Send decides how each of raft's outgoing messages is sent, and appends the resulting frames to
// dst. The caller encodes and sends the frames, and then calls MarkSent.
func (e *Engine) Send(now ordered.Instant, msgs []*raftpb.Message, dst []Frame) []Frame {
	e.begin(now)
	if e.arbiter != nil {
		e.arbiter.Sent(e.now.Mono, msgs)
		e.takeArbiter()
	}
	if e.confirm != nil {
		e.confirm.sent(msgs)
	}
	// Filter only now, because the election state machine must learn raft's term even from withheld
	// messages.
	if e.rollback != nil {
		msgs = e.filterOutgoing(msgs)
	}
	if e.audit != nil {
		e.noteSent(msgs)
	}
	if slices.ContainsFunc(msgs, isElectionMessage) {
		e.wakeLinks()
	}
	for _, m := range msgs {
		e.wait.sent(e.now.Mono, m)
		e.attempts.sent(m)
	}
	if e.early != nil {
		e.sentEarly(msgs)
	}
	for _, m := range e.merge.Merge(msgs) {
		to := fabric.MemberID(m.GetTo())
		if e.early != nil {
			m = e.early.outgoing(m)
		}
		if to == 0 || m == nil {
			continue
		}
		if p := e.peer(to); p != nil {
			dst = e.dispatch(p, m, dst)
		} else {
			dst = append(dst, Frame{To: to, By: UnknownPeer, M: m})
		}
	}
	e.merge.Release()
	e.takeOrder()
	return dst
}

// dispatch chooses how m is sent to p and appends the frame, if one is needed, to dst.
func (e *Engine) dispatch(p *peer, m *raftpb.Message, dst []Frame) []Frame {
	switch {
	case p.paused:
	case e.isQuarantined(p.id) && m.GetType() == raftpb.MsgTimeoutNow:
		// Do not transfer leadership to a quarantined peer, which would get no votes.
	case m.GetType() == raftpb.MsgSnap:
		dst = append(dst, Frame{To: p.id, By: ByTransfer, M: m})
	case e.sendOrdered(p, m):
		dst = append(dst, Frame{To: p.id, By: ByOrder, M: m})
	case p.features.Rows && len(m.Entries) == 0 && e.rows.take(e.now.Mono, p, m):
		dst = append(dst, Frame{To: p.id, By: ByRow, M: m})
	default:
		dst = append(dst, Frame{})
		if !e.buildFrame(p, m, &dst[len(dst)-1]) {
			dst = dst[:len(dst)-1]
		}
	}
	return dst
}

// buildFrame fills in f for the message m. It returns false if nothing needs to be sent.
func (e *Engine) buildFrame(p *peer, m *raftpb.Message, f *Frame) bool {
	f.To, f.By = p.id, NoCarrier
	size, entries := wire.MaxSize(m)
	if p.route != reach.None && entries {
		next := p.appends.next(m)
		if next == nil {
			return false
		}
		if next != m {
			m = next
			size, _ = wire.MaxSize(m)
		}
	}
	f.M, f.Shareable = m, entries
	if p.route != reach.None {
		f.By = p.reach.RouteFor(size)
	}
	if f.By == reach.None {
		return true
	}
	f.Class, f.Lane = wire.Classify(m)
	f.Stream, f.Timestamp = e.number(f.Class)
	switch {
	case m.GetType() == raftpb.MsgProp:
		f.Ticket, f.Proposal = e.proposals.keep(e, p, m)
	case entries && size >= largeAppend:
		f.Ticket = appendTicket
		p.appends.sent()
	}
	return true
}

// sendOwn queues a message that the engine sends outside a call to Send.
func (e *Engine) sendOwn(p *peer, m *raftpb.Message) {
	f := new(Frame)
	e.buildFrame(p, m, f)
	e.actions = append(e.actions, Action{Frame: f})
}

// number returns the next stream sequence number of class. If this member takes part in views, it
// also returns a timestamp that orders the frame relative to the member's ordered frames.
func (e *Engine) number(class fabric.Class) (stream uint64, stamp fabric.Timestamp) {
	e.streams[class]++
	if o := e.order.endpoint; o != nil {
		stamp = o.UnorderedTimestamps(e.now, 1)
	}
	return e.streams[class], stamp
}

// Number returns the stream sequence number and timestamp for a frame that the caller creates
// itself, such as a snapshot frame.
func (e *Engine) Number(now ordered.Instant, class fabric.Class) (stream uint64, stamp fabric.Timestamp) {
	e.begin(now)
	return e.number(class)
}

// MarkSent records that frames were passed to their ports. The caller must first call Refused for
// the frames that were rejected.
func (e *Engine) MarkSent(frames []Frame) {
	for i := range frames {
		if f := &frames[i]; f.Proposal.Number != 0 {
			e.proposals.markSent(f.Ticket)
		}
	}
}

// Refused records that a port rejected a frame. full is true if the reason was a full queue.
// Refused returns true if raft need not be notified, because an earlier append is still in flight
// and the follower will later report the missing entries.
func (e *Engine) Refused(now ordered.Instant, f *Frame, full bool) (known bool) {
	e.begin(now)
	if f.Proposal.Number != 0 {
		e.proposals.refused(e, f.Ticket)
	}
	p := e.peer(f.To)
	if p == nil {
		return true
	}
	if f.M.GetType() == raftpb.MsgApp && p.appends.refused(f.M.GetIndex(), f.Ticket == appendTicket) && full {
		return true
	}
	p.appends.lost()
	e.unreachable(p)
	return false
}

// Lost records that neither a port nor rafthttp can carry a frame. A proposal is resent when the
// peer becomes reachable.
func (e *Engine) Lost(now ordered.Instant, f *Frame) {
	e.begin(now)
	if p := e.peer(f.To); p != nil {
		if f.M.GetType() == raftpb.MsgProp {
			e.proposals.await(e, p, f.M)
		}
		e.unreachable(p)
	}
}

// Settled records that a frame was acknowledged or lost. It returns true if the frame was a raft
// message, and false for ordered frames and the caller's own frames.
func (e *Engine) Settled(now ordered.Instant, to fabric.MemberID, ticket uint64, lost bool) (message bool) {
	e.begin(now)
	p := e.peer(to)
	switch {
	case ticket == appendTicket || ticket == 0:
		if p == nil {
			return true
		}
		if ticket != 0 {
			p.appends.settled()
		}
		if lost {
			p.appends.lost()
		}
	case ticket&orderTicket != 0:
		e.settleOrder(to, ticket, lost)
		return false
	case ticket&proposalTicket != 0:
		e.proposals.settled(ticket, lost)
	default:
		return false
	}
	if lost && p != nil {
		e.unreachable(p)
	}
	return true
}

func (e *Engine) settleOrder(to fabric.MemberID, ticket uint64, lost bool) {
	f := e.order.flights[ticket]
	if f == nil {
		return
	}
	if f.left--; f.left == 0 {
		delete(e.order.flights, ticket)
	}
	if lost {
		e.order.endpoint.Lost(e.now, to, f.send)
		e.takeOrder()
	}
}
