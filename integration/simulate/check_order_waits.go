package simulate

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// This file checks that no message waits more than maxWait for a view, the window or a turn (invariant
// O9). A message waits from when the engine takes it for the order until one of these happens:
//
//   - It is sent directly.
//   - Its sender has sent a message of a later term, so that raft no longer needs it. It must not be
//     sent directly after that.
//   - It is in an ordered frame, and the addressee's barrier has reached the beginning of that frame's
//     turn. From then on only the network delays it.
//   - It is in an ordered frame, and the sender and the addressee both stay for the next view.
//
// Time is measured on the sender's clock, and begins again after a pause.

const checkO9 = "O9"

const maxWait = 300 * time.Millisecond

// A waitRecord holds the waiting messages of one process.
type waitRecord struct {
	messages []waitingMessage
	stale    []messageKey      // the messages whose wait the last change of term has ended
	view     viewchange.ViewID // the last one that the process has reported

	// These fields describe the last ordered frame of the process.
	turn     turn
	lastSent fabric.Timestamp
}

// A turn is identified by the timestamp of its first frame.
type turn struct {
	view  viewchange.ViewID
	first fabric.Timestamp
}

type waitingMessage struct {
	messageKey
	since time.Duration
	turn  turn // zero until the message is in a frame
	// formerView is the view of its previous turn. The first frames of a view are recorded before the
	// view itself, and may hold an equal message that was sent later.
	formerView viewchange.ViewID
}

// wasSentIn reports whether the message, or an equal one, was in a frame of the view.
func (w *waitingMessage) wasSentIn(view viewchange.ViewID) bool {
	return w.turn.view == view || w.formerView == view
}

// A messageKey identifies a message. Messages with equal keys can stand in for each other.
type messageKey struct {
	to      fabric.MemberID
	kind    raftpb.MessageType
	term    uint64
	index   uint64
	entries int
}

func keyOfMessage(m *raftpb.Message) messageKey {
	return messageKey{
		to:      fabric.MemberID(m.GetTo()),
		kind:    m.GetType(),
		term:    m.GetTerm(),
		index:   m.GetIndex(),
		entries: len(m.Entries),
	}
}

func keyOfOrdered(m *wire.OrderedMessage) messageKey {
	h := &m.Header
	return messageKey{to: h.To, kind: h.Type, term: h.Term, index: h.Index, entries: m.Entries}
}

// A memberInView identifies a member's barrier in one view.
type memberInView struct {
	member fabric.MemberID
	view   viewchange.ViewID
}

func (r *waitRecord) begin(m *raftpb.Message, now time.Duration) {
	r.messages = append(r.messages, waitingMessage{messageKey: keyOfMessage(m), since: now})
}

// sentDirectly records that m was sent outside the order.
func (n *node) sentDirectly(m *raftpb.Message) {
	key := keyOfMessage(m)
	if slices.Contains(n.waits.stale, key) {
		n.c.fail(checkO9, "%v from %s to %s was held beyond the end of term %d", key.kind, n.m.id, key.to, key.term)
	}
	n.endWaits(func(w *waitingMessage) bool { return w.messageKey == key })
}

// sentByRaft records the messages that were passed to the engine.
func (n *node) sentByRaft(msgs []*raftpb.Message) {
	var term uint64
	for _, m := range msgs {
		if wire.ShowsTerm(m) {
			term = max(term, m.GetTerm())
		}
	}

	var stale []messageKey
	n.endWaits(func(w *waitingMessage) bool {
		if w.term < term {
			stale = append(stale, w.messageKey)
		}
		return w.term < term
	})
	if stale != nil {
		n.waits.stale = stale
	}
}

// sentInOrder records the first transmission of an ordered frame.
func (n *node) sentInOrder(view viewchange.ViewID, s fabric.Timestamp, body []byte) {
	r := &n.waits
	next := fabric.Timestamp{Time: r.lastSent.Time, Logical: r.lastSent.Logical + 1}
	if view != r.turn.view || s != next {
		r.turn = turn{view: view, first: s}
	}
	r.lastSent = s

	var scattering wire.Scattering
	n.must(scattering.Parse(n.m.id, body))
	for i := range scattering.Messages {
		key := keyOfOrdered(&scattering.Messages[i])
		for j := range r.messages {
			if w := &r.messages[j]; w.messageKey == key && w.turn.view != view {
				w.formerView = w.turn.view
				w.turn = r.turn
			}
		}
	}
}

// checkWaits follows the views in a member's output. It then checks all members, because this one may
// have granted a turn.
func (n *node) checkWaits(events []endpoint.Event) {
	for _, e := range events {
		if in := e.View; in != nil {
			n.endWaits(func(w *waitingMessage) bool { return w.wasSentIn(n.waits.view) && bothStay(in, w.to) })
			n.waits.view = in.View.ID()
		}
	}

	reached := n.c.checks.orders.reached
	if e := n.eng.Endpoint(); e != nil {
		// A restart does not take back the turns that a member has granted.
		b := e.ViewChange()
		if key := (memberInView{member: n.m.id, view: b.ViewID()}); reached[key].Before(b.Barrier()) {
			reached[key] = b.Barrier()
		}
	}

	isGranted := func(w *waitingMessage) bool {
		s, known := reached[memberInView{member: w.to, view: w.turn.view}]
		return known && !w.turn.first.IsZero() && !s.Before(w.turn.first)
	}
	for _, m := range n.c.members {
		if m.running() {
			m.node.endWaits(isGranted)
		}
	}
}

// bothStay reports whether the member that installs a view and the member id were in the previous one.
func bothStay(in *viewchange.Installed, id fabric.MemberID) bool {
	rank := rankIn(in.View, id)
	return in.Stayed && rank >= 0 && in.View.Since[rank] < in.View.Number
}

// endWaits checks how long the messages have waited, and then forgets those for which over is true.
func (n *node) endWaits(over func(*waitingMessage) bool) {
	r := &n.waits
	if len(r.messages) == 0 {
		return
	}

	oldest := &r.messages[0]
	waited := n.m.clock() - max(oldest.since, n.m.upClock)
	if n.m.paused > 0 {
		waited = 0 // An input can reach a paused member, but its timers do not fire.
	}
	n.c.report.LongestWait = max(n.c.report.LongestWait, waited)
	if waited > maxWait {
		n.c.fail(checkO9, "%v from %s to %s has waited for %v (turn: %v)",
			oldest.kind, n.m.id, oldest.to, waited, oldest.turn)
		r.messages = nil
	}

	r.messages = slices.DeleteFunc(r.messages, func(w waitingMessage) bool { return over(&w) })
}
