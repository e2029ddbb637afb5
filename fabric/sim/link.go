package sim

import (
	"errors"
	"time"

	"github.com/raftdv/dv/fabric"
)

// link is one direction of the connection between two member incarnations, and holds the state of
// both the sender and the receiver. The two sides share the frame memory, but otherwise communicate
// only through events.
type link struct {
	from   *Port
	to     *Port
	back   *link // the other direction
	faults *Faults
	lanes  [fabric.Lanes]lane

	// Sender state.
	up    bool // the sender's handler was told that the link is up
	wasUp bool
	gen   uint32 // incremented to invalidate pending evCheck events
	row   rowSender
	// last holds the latest scheduled arrival time for each lane, followed by one entry for acks and
	// rows. It keeps packets in order if Medium.InOrder is set.
	last    [fabric.Lanes + 1]int64
	settled []fabric.Resolution // frames acknowledged or lost during the current event, not yet reported
	spare   []fabric.Resolution

	// Receiver state.
	rowAckQueued bool        // the ack of a row is queued in the receiver's nic
	work         hostWork    // what the host is processing until busyUntil
	rowIn        *fabric.Row // latest row that was received but not delivered
	rowCount     uint64      // Port.published value of the latest row received
	busyUntil    int64
	draining     bool // an evDrain is scheduled
	inside       bool // drain is running
	frames       []fabric.Frame
}

// rowSender tracks the sending of a member's row over one link. It identifies a version of the row
// by the value of Port.published.
type rowSender struct {
	sent   uint64
	acked  uint64
	queued bool // the row is queued in the sender's nic

	timing  bool // an evRowTimer is scheduled for timerAt
	timerAt int64
	nextAt  int64 // earliest time at which the row is sent again, unless it is urgent
	backoff uint8
}

// superseded reports whether an evRowTimer that fires now has been replaced by another.
func (r *rowSender) superseded(now int64) bool {
	return !r.timing || now < r.timerAt
}

// lane holds the frames of one priority class on a link. Sequence numbers start at 1. The sender
// has reported the frames below floor as acknowledged or lost.
//
// The invariants are base ≤ floor ≤ next and base ≤ expected ≤ missing ≤ next. The ring holds
// frames base through next-1. A frame is removed once it is below both floor and expected.
type lane struct {
	ring []record // indexed by seq & (len-1); the length is a power of two
	base uint64
	next uint64
	held int // bytes in the ring

	// Sender state.
	floor      uint64 // lowest sequence number that is neither acknowledged nor lost
	bytes      int    // bytes of the frames that are neither acknowledged nor lost
	queued     int
	peerNext   uint64 // highest cumulative ack received
	progressAt int64  // time of the last ack
	timing     bool   // an evTimer is scheduled
	backoff    uint8
	rtt        int64

	// Receiver state.
	expected  uint64     // next to deliver
	missing   uint64     // first frame that has neither arrived nor expired
	floorIn   uint64     // every frame with a lower sequence number has arrived or never will
	in        int        // bytes received but not delivered
	refused   bool       // a frame was dropped because the buffer was full
	ackQueued *packetRun // latest ack that is queued in the nic
}

// record is a frame in the ring.
type record struct {
	body          []byte
	prefix        []byte
	stream        uint64
	ticket        uint64
	timestamp     fabric.Timestamp
	at            int64 // when Send accepted the frame
	sentAt        int64 // time of the last transmission
	weight        int32
	packets       int32 // how many have arrived, if the frame has several and the link loses some
	kind          fabric.Kind
	class         fabric.Class
	resolved      bool // the sender has reported the frame as acknowledged or lost
	retransmitted bool
	received      bool // the sender knows that the frame arrived
	arrived       bool // the frame is in the receiver's buffer
}

func (l *lane) at(seq uint64) *record { return &l.ring[seq&uint64(len(l.ring)-1)] }

// awaitsAck reports whether the sender needs its timer, because frames are unresolved or the
// receiver has not confirmed that it skipped the lost ones.
func (l *lane) awaitsAck() bool {
	return l.floor < l.next || l.peerNext < l.floor
}

// deliverable reports whether the frame can be passed to the receiver's handler. A void frame is
// reported as a gap instead.
func (r *record) deliverable() bool {
	return r.arrived && r.kind != fabric.KindVoid
}

// push adds a record for sequence number l.next and returns it.
func (l *lane) push() *record {
	if int(l.next-l.base) == len(l.ring) {
		bigger := make([]record, max(16, 2*len(l.ring)))
		for seq := l.base; seq < l.next; seq++ {
			bigger[seq&uint64(len(bigger)-1)] = *l.at(seq)
		}
		l.ring = bigger
	}

	l.next++
	return l.at(l.next - 1)
}

// trim drops the frames that neither side needs.
func (l *lane) trim() {
	for end := min(l.floor, l.expected); l.base < end; l.base++ {
		r := l.at(l.base)
		l.held -= int(r.weight)
		*r = record{} // Release the payload.
	}
}

// connect creates the links in both directions between two ports.
func (n *Network) connect(a, b *Port) {
	ab := n.newLink(a, b)
	ba := n.newLink(b, a)
	ab.back = ba
	ba.back = ab

	a.known[b.rank] = ab
	b.known[a.rank] = ba
	n.scheduleUp(ab)
	n.scheduleUp(ba)
}

func (n *Network) newLink(from, to *Port) *link {
	l := &link{from: from, to: to, faults: &n.cfg.Faults}
	if f := n.faults[[2]fabric.MemberID{from.m.id, to.m.id}]; f != nil {
		l.faults = f
	}

	for i := range l.lanes {
		ln := &l.lanes[i]
		ln.base = 1
		ln.next = 1
		ln.floor = 1
		ln.peerNext = 1
		ln.expected = 1
		ln.missing = 1
		ln.floorIn = 1
	}
	return l
}

// scheduleUp tries to bring a link up after one round trip.
func (n *Network) scheduleUp(l *link) {
	if l != nil && !l.up {
		d := 2*l.faults.Delay + time.Duration(n.rng.ExpFloat64()*float64(2*l.faults.Jitter))
		n.schedule(n.now+int64(d), evUp).link = l
	}
}

func (n *Network) tryUp(l *link) {
	// The peer may have restarted since the attempt was scheduled.
	if !l.up && n.reachable(l) && l.from.known[l.to.rank] == l {
		n.adopt(l)
		n.markUp(l)
	}
}

var errRestarted = errors.New("the peer has restarted")

// adopt makes l the active link to its peer, replacing any link to an earlier incarnation.
func (n *Network) adopt(l *link) {
	old := l.from.out[l.to.rank]
	if old == l {
		return
	}

	if old != nil {
		n.markDown(old, errRestarted)
	}
	l.from.out[l.to.rank] = l
}

func (n *Network) markUp(l *link) {
	l.up = true
	l.wasUp = true

	// The lanes' timers stop while the link is down.
	for i := range l.lanes {
		if ln := &l.lanes[i]; ln.awaitsAck() {
			ln.backoff = 0
			n.arm(l, i, n.now)
		}
	}
	if l.from.row != nil {
		n.armRow(l, n.now)
	}

	l.from.h.Link(l.to.m.id, fabric.LinkState{Up: true, Incarnation: l.to.inc})
}

// markDown reports a link as down and its unacknowledged frames as lost.
func (n *Network) markDown(l *link, why error) {
	if !l.up {
		return
	}

	l.up = false
	n.loseAll(l, fabric.ErrLinkDown)
	l.from.h.Link(l.to.m.id, fabric.LinkState{Incarnation: l.to.inc, Err: why})
}

// loseAll reports all unacknowledged frames of a link as lost.
func (n *Network) loseAll(l *link, why error) {
	lost := fabric.Lost(why)
	for i := range l.lanes {
		ln := &l.lanes[i]
		for ; ln.floor < ln.next; ln.floor++ {
			if r := ln.at(ln.floor); !r.resolved {
				l.resolve(i, r, lost)
			}
		}
		ln.trim()
	}
	l.flush()
}

var errPeerClosed = errors.New("the peer has closed its port")

func (n *Network) bye(l *link) {
	if l.to.out[l.from.rank] == l.back {
		n.markDown(l.back, errPeerClosed)
	}
}

// resolve records a frame as acknowledged (if err is nil) or lost. flush reports the outcome to the
// handler later.
func (l *link) resolve(lane int, r *record, err error) {
	ln := &l.lanes[lane]
	r.resolved = true
	ln.bytes -= int(r.weight)
	ln.queued--

	s := &l.from.stats(l.to.rank).Lane[lane]
	if err == nil {
		s.Acked++
		if r.ticket == 0 {
			return // A frame without a ticket is reported only if it is lost.
		}
	} else {
		s.Lost++
	}

	l.settled = append(l.settled, fabric.Resolution{To: l.to.m.id, Ticket: r.ticket, Lane: fabric.Lane(lane), Err: err})
}

// flush reports the recorded frame outcomes (acknowledged or lost) to the sender's handler.
func (l *link) flush() {
	// The handler may resolve more frames, for example by closing the port, so alternate between two
	// buffers.
	for len(l.settled) > 0 {
		settled := l.settled
		l.settled = l.spare[:0]
		l.from.n.mixResolved(settled)
		l.from.h.Resolve(settled)
		l.spare = settled[:0]
	}
}
