package engine

import (
	"cmp"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// An Outbox holds what waits to be passed to the ports. The features fill it, and the caller
// empties it with Engine.Next and Engine.NextRow.
type Outbox struct {
	actions   []Action // oldest first
	backlogs  bool     // a queued append may be ready
	rows      rowSchedule
	broadcast bool // the row must be sent to all peers
	urgent    bool // that broadcast must also use the stream port
}

// Waiting reports whether actions are queued for Engine.Next.
func (o *Outbox) Waiting() bool { return len(o.actions) > 0 || o.backlogs }

// HasBroadcast reports whether this member's row must be sent to all peers. If so, the caller must
// call Engine.Observe before Engine.NextRow, so that peers whose route seems broken also get the row
// over another port.
func (o *Outbox) HasBroadcast() bool { return o.broadcast }

// Rows returns the number of rows that wait for Engine.NextRow.
func (o *Outbox) Rows() int { return busyPorts(o.rows.prompt) }

func (o *Outbox) queue(a Action) {
	o.actions = append(o.actions, a)
}

func (o *Outbox) pop() (a Action, ok bool) {
	if len(o.actions) == 0 {
		o.actions = nil // Release the messages that the array still refers to.
		return Action{}, false
	}

	a = o.actions[0]
	o.actions = o.actions[1:]
	return a, true
}

// sendRow schedules the row to be sent to p at once, if p has a route.
func (o *Outbox) sendRow(p *peer) {
	o.rows.add(p.route(), p.id)
}

// The following constants are the values of Frame.By that are not port indexes.
const (
	// NoCarrier means that no port can carry the message. The caller sends it over rafthttp if that
	// is allowed, and otherwise calls Lost.
	NoCarrier = reach.None
	// ByRow and ByOrder mean that the caller has nothing to send, because the engine has already
	// encoded the message in this member's row or taken it for ordered delivery.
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
	// By is an index into Config.Ports, Config.BulkPort, or one of NoCarrier, ByRow, ByOrder,
	// ByTransfer and UnknownPeer.
	By int
	M  *raftpb.Message
	wire.Label
}

// An Action is a transmission that the caller must make. Exactly one of Order, Frame and Audit is
// set. Order is an ordered frame, to be sent on Lane under the ID Ticket as listed in Deliveries,
// which is empty if no destination is reachable. Frame is a raft message that the engine generates,
// resends or has queued. Audit is an audit frame, to be sent on Port.
type Action struct {
	Order      *endpoint.Send
	Deliveries []Delivery
	Lane       fabric.Lane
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

// A rowSchedule lists, for each port, the peers to which this member's row must be sent.
type rowSchedule struct {
	prompt [][]fabric.MemberID // the peers that must get the row now
	late   [][]fabric.MemberID // the peers that must get the row by lateAt
	lateAt time.Duration       // 0 if late is empty

	last  int               // port that was served last
	spare []fabric.MemberID // the last result of next, for reuse
}

func newRowSchedule(ports int) rowSchedule {
	return rowSchedule{
		prompt: make([][]fabric.MemberID, ports),
		late:   make([][]fabric.MemberID, ports),
	}
}

// busyPorts returns the number of ports for which peers are listed.
func busyPorts(byPort [][]fabric.MemberID) (n int) {
	for _, ids := range byPort {
		if len(ids) > 0 {
			n++
		}
	}
	return n
}

// add schedules the row to be sent at once. It does nothing if port is reach.None.
func (s *rowSchedule) add(port int, id fabric.MemberID) {
	if port != reach.None && !slices.Contains(s.prompt[port], id) {
		s.prompt[port] = append(s.prompt[port], id)
	}
}

// addLate schedules the row to be sent within wire.RepeatDelay.
func (s *rowSchedule) addLate(now time.Duration, port int, id fabric.MemberID) {
	if slices.Contains(s.prompt[port], id) || slices.Contains(s.late[port], id) {
		return
	}

	if s.lateAt == 0 {
		s.lateAt = now + wire.RepeatDelay
	}
	s.late[port] = append(s.late[port], id)
}

func (s *rowSchedule) deadline() time.Duration { return cmp.Or(s.lateAt, never) }

func (s *rowSchedule) advance(now time.Duration) {
	if now < s.deadline() {
		return
	}

	s.lateAt = 0
	for port, ids := range s.late {
		for _, id := range ids {
			s.add(port, id)
		}
		s.late[port] = ids[:0]
	}
}

func (s *rowSchedule) removePeer(id fabric.MemberID) {
	for port := range s.prompt {
		s.prompt[port] = without(s.prompt[port], id)
		s.late[port] = without(s.late[port], id)
	}
}

// next removes and returns the destinations on one port, which are valid until the next call. port
// is reach.None if no row is due.
func (s *rowSchedule) next() (port int, to []fabric.MemberID) {
	// The ports take turns, so that a busy one does not starve the others.
	port = reach.None
	for i := range s.prompt {
		if next := (s.last + 1 + i) % len(s.prompt); len(s.prompt[next]) > 0 {
			port = next
			break
		}
	}
	if port == reach.None {
		return port, nil
	}

	to = s.prompt[port]
	s.prompt[port] = s.spare[:0]
	s.spare = to
	s.last = port

	// This row supersedes the delayed ones to the same peers.
	if s.lateAt != 0 {
		s.late[port] = without(s.late[port], to...)
		if busyPorts(s.late) == 0 {
			s.lateAt = 0
		}
	}
	return port, to
}
