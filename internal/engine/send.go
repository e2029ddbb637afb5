package engine

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/wire"
	"github.com/raftdv/dv/ordered"
)

// What carries a message that raft has sent, if that is no port.
const (
	// NoCarrier: it is lost. Where rafthttp may be used it takes what no port does.
	NoCarrier = None
	// ByRow and ByOrder: the row, or the agreed order, has it.
	ByRow   = -2
	ByOrder = -3
	// ByTransfer: it is a snapshot.
	ByTransfer = -4
	// UnknownPeer: its addressee is no peer.
	UnknownPeer = -5
)

// A Frame is a message of raft and what carries it.
type Frame struct {
	To fabric.MemberID
	// By is a port, by its place, or one of the constants.
	By int
	M  *raftpb.Message
	wire.Label
}

// An Action is for ports: an agreed frame, with what goes by which port to whom (nothing, if nobody can be reached), or a message of
// raft that is sent again, or a frame of the auditor's with its port.
type Action struct {
	Order      *ordered.Send
	Deliveries []Delivery
	Ticket     uint64

	Frame *Frame

	Audit *fabric.Outgoing
	Port  int
}

// A Delivery is what a port sends, and to whom.
type Delivery struct {
	Port int
	To   []fabric.MemberID
}

// Next returns what is to be given to ports next; false: nothing. One caller at a time carries actions out, in
// their order.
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

// Waiting reports whether Next has something.
func (e *Engine) Waiting() bool { return len(e.actions) > 0 }

// Send takes what raft hands out, and appends what carries each message to dst. The caller encodes and sends the
// frames itself, then calls Handed.
func (e *Engine) Send(now ordered.Instant, msgs []*raftpb.Message, dst []Frame) []Frame {
	e.begin(now)
	if e.arbiter != nil {
		e.arbiter.Sent(e.now.Mono, msgs)
		e.takeArbiter()
	}
	if e.confirm != nil {
		e.confirm.sent(msgs)
	}
	if e.rollback != nil { // the arbiter has to know raft's term, whatever others hear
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

// dispatch appends to dst what carries m to a peer, if anything needs to.
func (e *Engine) dispatch(p *peer, m *raftpb.Message, dst []Frame) []Frame {
	switch {
	case p.paused:
	case e.isQuarantined(p.id) && m.GetType() == raftpb.MsgTimeoutNow: // nobody would vote for it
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

// buildFrame makes a frame of m. It reports whether the peer needs anything of m.
func (e *Engine) buildFrame(p *peer, m *raftpb.Message, f *Frame) bool {
	f.To, f.By = p.id, NoCarrier
	size, entries := wire.MaxSize(m)
	if p.route != None && entries {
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
	if p.route != None {
		f.By = p.reach.For(size)
	}
	if f.By == None {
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

// sendOwn sends a message that is not in what raft hands out now.
func (e *Engine) sendOwn(p *peer, m *raftpb.Message) {
	f := new(Frame)
	e.buildFrame(p, m, f)
	e.actions = append(e.actions, Action{Frame: f})
}

// number gives a frame its place: all that a member sends has one among its agreed frames, while it takes part in views.
func (e *Engine) number(class fabric.Class) (stream uint64, stamp fabric.Timestamp) {
	e.streams[class]++
	if o := e.order.endpoint; o != nil {
		stamp = o.UnorderedTimestamps(e.now, 1)
	}
	return e.streams[class], stamp
}

// Number is that of a frame which is the caller's own, as those of snapshots are.
func (e *Engine) Number(now ordered.Instant, class fabric.Class) (stream uint64, stamp fabric.Timestamp) {
	e.begin(now)
	return e.number(class)
}

// MarkSent is told that ports were given frames, after Refused.
func (e *Engine) MarkSent(frames []Frame) {
	for i := range frames {
		if f := &frames[i]; f.Proposal.Number != 0 {
			e.proposals.markSent(f.Ticket)
		}
	}
}

// Refused is told of a frame that its port did not take. full: for want of room. It reports whether raft need not hear of
// that, as something is under way that is going to show what is missing.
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

// Lost is told of a frame that nothing carries, not even rafthttp. A proposal is sent when something does.
func (e *Engine) Lost(now ordered.Instant, f *Frame) {
	e.begin(now)
	if p := e.peer(f.To); p != nil {
		if f.M.GetType() == raftpb.MsgProp {
			e.proposals.await(e, p, f.M)
		}
		e.unreachable(p)
	}
}

// Settled takes what became of a frame. It reports whether it was one of raft's messages; other ones are the caller's, or of the
// agreed order.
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
