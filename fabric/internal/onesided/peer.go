package onesided

import (
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
)

// never is later than any time.
const never = time.Duration(math.MaxInt64)

// peer is what a port knows of one member. mu guards everything in it but what
// belongs to the holder of the right; it is never held while a handler works.
type peer struct {
	port *Port
	id   fabric.MemberID

	mu         sync.Mutex
	want       *sessionRequest // nil: not connected
	sess       *session        // nil: the peer is not met
	downReason error           // why it is not
	gateClosed bool            // the gate
	withheld   bool            // the row is not written
	closed     bool

	// busy: a goroutine has the right to call the handler about this peer.
	busy bool
	row  []byte // newest that is to be published, encoded; empty: none
	// unreported are tickets that nobody was told of yet.
	unreported []fabric.Resolution

	// Frames between two incarnations are numbered through (see fabric.Gap).
	sendInc uint64
	newest  uint64               // no older incarnation is met after it
	send    [fabric.Lanes]uint64 // the next frame's

	// What follows belongs to the holder of the right.

	announced *session // that the handler was told of
	recvInc   uint64
	recv      [fabric.Lanes]uint64 // the next frame's
	lastRow   fabric.Row           // newest that came, without sections
	hasRow    bool

	stats port.Counters
}

// sessionRequest is a session that was asked for.
type sessionRequest struct {
	Session
	stop  chan struct{} // closed when it is not wanted any more
	retry chan struct{} // have another try now
}

func newSessionRequest(s *Session) *sessionRequest {
	w := &sessionRequest{Session: *s, stop: make(chan struct{}), retry: make(chan struct{}, 1)}
	w.Key = append([]byte(nil), s.Key...)
	return w
}

// setWanted replaces the session that is wanted; nil: none. mu is held.
func (pe *peer) setWanted(s *Session, why error) {
	pe.end(pe.sess, why, false)
	if pe.want != nil {
		close(pe.want.stop)
	}
	if pe.want, pe.downReason = nil, why; s == nil {
		return
	}
	pe.want, pe.downReason, pe.newest = newSessionRequest(s), ErrNotEstablished, s.PeerIncarnation
	if pe.sendInc != s.PeerIncarnation || pe.send[0] == 0 {
		pe.sendInc = s.PeerIncarnation
		for i := range pe.send {
			pe.send[i] = 1
		}
	}
}

// begin makes s the session of a peer that is still wanted. mu is held.
func (pe *peer) begin(s *session, w *sessionRequest) error {
	if err := pe.admit(w); err != nil {
		return err
	}
	pe.end(pe.sess, ErrReplaced, true)
	pe.sess, pe.downReason = s, nil
	if len(pe.row) > 0 && !pe.withheld {
		s.row.put(pe.row)
		pe.stats.RowsSent.Add(1)
		s.notifyRow()
	}
	pe.port.medium.Wake()
	return nil
}

// admit says why no session can begin now. mu is held.
func (pe *peer) admit(w *sessionRequest) error {
	switch {
	case pe.closed:
		return fabric.ErrClosed
	case pe.want == nil:
		return fmt.Errorf("%w: %s is not connected to %s", ErrNotEstablished, pe.port.cfg.Self, pe.id)
	case pe.want != w:
		return ErrReplaced
	case pe.gateClosed:
		return ErrGateClosed
	}
	return nil
}

// end ends a session, if it is the current one: its tickets are lost. With
// drain, what lies in the rings is still handed over. mu is held.
func (pe *peer) end(s *session, why error, drain bool) {
	if s == nil || pe.sess != s {
		return
	}
	pe.sess, pe.downReason = nil, why
	// What it has taken in is not lost; what it lies about is.
	pe.unreported, _ = s.collect(pe.port.now(), pe, pe.unreported)
	s.ended, s.downReason, s.drain = true, linkDown(why), drain
	for i := range s.lane {
		for l := &s.lane[i]; l.entries.Len() > 0; {
			reason := s.downReason
			if pe.closed {
				reason = why
			}
			pe.lost(i, l.pop(), reason)
		}
	}
	if s.Network != nil {
		s.Network.Stop()
	}
	s.conn.Close()
	s.release()
	pe.port.medium.Wake()
}

// fail ends a session whose peer broke the protocol.
func (pe *peer) fail(s *session, why error) {
	pe.mu.Lock()
	defer pe.mu.Unlock()
	pe.stats.Refused.Add(1)
	pe.end(s, fmt.Errorf("peer %s: %w", pe.id, why), false)
}

// lost notes a ticket for the next reader that comes by. mu is held.
func (pe *peer) lost(lane int, e entry, why error) {
	pe.stats.Lane[lane].Lost.Add(1)
	pe.unreported = append(pe.unreported, fabric.Resolution{To: pe.id, Ticket: e.ticket, Lane: fabric.Lane(lane), Err: fabric.Lost(why)})
}

// acked appends the resolution of a ticket that somebody waits for.
func (pe *peer) acked(now time.Duration, lane int, e entry, settled []fabric.Resolution) []fabric.Resolution {
	st := &pe.stats.Lane[lane]
	st.Acked.Add(1)
	if e.wait {
		st.RTT.Add(now - e.at)
	}
	if e.ticket == 0 {
		return settled
	}
	return append(settled, fabric.Resolution{To: pe.id, Ticket: e.ticket, Lane: fabric.Lane(lane)})
}

// maxUnreported bounds the tickets of a peer that are settled while no reader comes by
// to tell it; beyond that Send has no credit.
const maxUnreported = 1 << 14

// collect settles what the peer has taken in. mu is held.
func (pe *peer) collect(now time.Duration, s *session) {
	var err error
	if pe.unreported, err = s.collect(now, pe, pe.unreported); err != nil {
		pe.stats.Refused.Add(1)
		pe.end(s, fmt.Errorf("peer %s: %w", pe.id, err), false)
	}
}

// settle appends what has been settled. mu is held.
func (pe *peer) settle(settled []fabric.Resolution) []fabric.Resolution {
	if s := pe.sess; s != nil && s.awaitsCredit() {
		pe.collect(pe.port.now(), s)
	}
	if len(pe.unreported) > 0 {
		settled = append(settled, pe.unreported...)
		clear(pe.unreported)
		pe.unreported = pe.unreported[:0]
	}
	return settled
}

// claim takes the right to call the handler, if there is something to tell. mu
// is held.
func (pe *peer) claim() bool {
	if pe.busy || pe.closed || pe.announced == pe.sess && (pe.announced == nil || !pe.announced.hasWork()) {
		return false
	}
	pe.busy = true
	return true
}

// wakeForCredit rings for credit that a stuck handler call would hold back.
func (pe *peer) wakeForCredit() {
	pe.mu.Lock()
	defer pe.mu.Unlock()
	if pe.busy && pe.sess != nil {
		pe.sess.WakePeer()
	}
}

// tick runs the timers of a peer and returns when they have to run again.
func (pe *peer) tick(now time.Duration) (next time.Duration) {
	pe.mu.Lock()
	defer pe.mu.Unlock()
	s := pe.sess
	if s == nil {
		return never
	}
	if pe.collect(now, s); pe.sess != s {
		return never
	}
	next = s.expire(now, pe.port.cfg.TicketTimeout, pe)
	if len(pe.unreported) > 0 {
		pe.port.medium.Wake()
	}
	if s.rowAt != 0 && s.rowAt <= now {
		s.notifyRow()
	}
	if s.rowAt != 0 {
		next = min(next, s.rowAt)
	}
	return next
}
