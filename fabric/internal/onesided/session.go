package onesided

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
)

// session is one meeting of two members: a link and the connection that
// tells when the other process has gone. What is under "out" is guarded by the
// peer's mu, what is under "in" belongs to whoever holds the right to call the
// handler about the peer.
type session struct {
	*Link
	conn        Conn
	incarnation uint64
	// refs counts who still uses the link: the peer while this is its
	// session, and the goroutine that hands over what came.
	refs atomic.Int32

	// out
	layout   geometry // of Far
	lane     [fabric.Lanes]outLane
	row      rowWriter
	creditIn creditReader // by a network
	// rowAt is when the bell has to be rung for a row, 0: not at all.
	rowAt      time.Duration
	ended      bool
	downReason error
	drain      bool // what is in the rings is still handed over

	// in
	start     [fabric.Lanes]uint64 // link sequences of the peer's first frames
	in        [fabric.Lanes]inLane
	rows      rowReader
	creditOut creditWriter // by a network
	turns     int          // of the lanes below control
	left      int          // slots that may still be taken in when the session has ended
}

// outLane is what is on its way to the peer.
type outLane struct {
	ring       ringWriter
	entries    port.Queue[entry] // at most as many as the ring has slots
	sampled    time.Duration     // when the peer was last asked to say that it has taken in a frame without a ticket
	progressAt time.Duration     // when it was last seen to have taken something in
	awaited    uint64            // slots written up to the last frame that it is to ring for
}

// inLane is what comes from the peer.
type inLane struct {
	ring      ringReader
	published uint64 // slots that the peer was told of
	part      port.Reassembler
}

// newSession lays the rings over the memory of both. mine is the shape of Own.
func newSession(conn Conn, link *Link, mine geometry, h *hello) *session {
	s := &session{
		Link: link, conn: conn, incarnation: h.fromInc, layout: h.layout, start: h.next,
		row: rowWriter{segment: link.Remote}, rows: rowReader{segment: link.Local},
	}
	s.refs.Store(1)
	for i := range s.lane {
		s.lane[i].ring = newRingWriter(h.layout.ring(link.Remote, i), h.layout.slot)
		s.in[i].ring = newRingReader(mine.ring(link.Local, i), mine.slot)
		s.left += mine.slots[i]
	}
	if n := link.Network; n != nil {
		arrived := n.Arrived()
		s.rows.arrived, s.row.segment = arrived, make([]byte, ringsOffset)
		for i := range s.lane {
			s.lane[i].ring.net, s.lane[i].ring.lane = n, fabric.Lane(i)
			s.in[i].ring.arrived = &arrived.Slots[i]
		}
	}
	return s
}

func (s *session) retain() { s.refs.Add(1) }

func (s *session) release() {
	if s.refs.Add(-1) == 0 {
		s.Release()
	}
}

// hasWork reports whether something waits to be handed over.
func (s *session) hasWork() bool {
	for i := range s.in {
		if s.in[i].ring.ready() {
			return true
		}
	}
	return s.rows.hasNew()
}

// publishCredit gives credit for what was taken in, and reports whether the peer waits
// to hear of it.
func (s *session) publishCredit() (ring bool) {
	news := false
	for i := range s.in {
		l := &s.in[i]
		if l.published == l.ring.tail {
			continue
		}
		l.published, news = l.ring.tail, true
		if s.Network != nil {
			s.creditOut.set(i, l.ring.tail)
		} else {
			word64(s.Remote, i*cacheLine).Store(l.ring.tail)
		}
		ring, l.ring.wait = ring || l.ring.wait, false
	}
	if news && s.Network != nil {
		s.Network.WriteCredit(s.creditOut.next())
		if !ring {
			s.Network.Flush()
		}
	}
	return ring
}

// consumed is how many slots of a lane the peer has taken in.
func (s *session) consumed(lane int) uint64 {
	if s.Network != nil {
		return s.creditIn.consumed(s.Local, lane)
	}
	return word64(s.Local, lane*cacheLine).Load()
}

// awaitsCredit reports whether somebody waits for credit. Other credit is left to the pump, and to a sender without room: each look
// takes the word out of the cache of the peer's processor, which then waits for it with its next frame.
func (s *session) awaitsCredit() bool {
	for i := range s.lane {
		if l := &s.lane[i]; l.ring.consumed < l.awaited {
			return true
		}
	}
	return false
}

// hasRoom reports whether n slots can be written.
func (s *session) hasRoom(lane fabric.Lane, n int) bool {
	return s.lane[lane].ring.free() >= n && (s.Network == nil || s.Network.HasRoom(n))
}

// notifyRow has the peer look at the row.
func (s *session) notifyRow() {
	s.rowAt = 0
	if s.Network != nil {
		s.Network.WriteRow(rowVersionOffset, s.row.written())
	} else {
		s.WakePeer()
	}
}

// collect takes the credit that the peer has given and settles the tickets of
// the frames that it is for; what somebody has to be told is appended to
// settled. The peer's mu is held.
func (s *session) collect(now time.Duration, pe *peer, settled []fabric.Resolution) (_ []fabric.Resolution, err error) {
	for i := range s.lane {
		if settled, err = s.collectLane(i, now, pe, settled); err != nil {
			return settled, fmt.Errorf("%v lane: %w", fabric.Lane(i), err)
		}
	}
	return settled, nil
}

func (s *session) collectLane(i int, now time.Duration, pe *peer, settled []fabric.Resolution) ([]fabric.Resolution, error) {
	l := &s.lane[i]
	before := l.ring.consumed
	if err := l.ring.credit(s.consumed(i)); err != nil {
		return settled, err
	}
	if l.ring.consumed > before {
		l.progressAt = now
	}
	for l.entries.Len() > 0 && l.entries.Front().end <= l.ring.consumed {
		settled = pe.acked(now, i, l.pop(), settled)
	}
	return settled, nil
}

// creditPollsPerTimeout is how often within the ticket timeout the pump looks whether a peer takes
// frames in: nobody rings for those without a ticket.
const creditPollsPerTimeout = 8

// expire loses the tickets whose time is up, and returns when to look again. What the
// peer has taken in was collected before.
func (s *session) expire(now, timeout time.Duration, pe *peer) (next time.Duration) {
	next = never
	for i := range s.lane {
		l := &s.lane[i]
		for before := fabric.ExpiryCutoff(now, l.progressAt, timeout); l.entries.Len() > 0 && l.entries.Front().at <= before; {
			pe.lost(i, l.pop(), fabric.ErrTimeout)
		}
		if l.entries.Len() > 0 {
			next = min(next, now+timeout/creditPollsPerTimeout, fabric.ExpiryTime(l.entries.Front().at, l.progressAt, timeout))
		}
	}
	return next
}

// entry is a frame that was written and not taken in.
type entry struct {
	ticket uint64
	end    uint64 // slots written in the lane after it
	at     time.Duration
	slots  int
	wait   bool // the peer rings when it has taken it in
}

// pop takes the first entry out.
func (l *outLane) pop() entry {
	e := *l.entries.Front()
	l.entries.Pop()
	return e
}

// slots is how many slots the entries take.
func (l *outLane) slots() int {
	if l.entries.Len() == 0 {
		return 0
	}
	first := l.entries.Front()
	return int(l.ring.head-first.end) + first.slots
}
