package ordered

import (
	"fmt"
	"slices"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// rowForward forwards the rows of one member to another one that does not hear it. It sends only
// the newest row, and only when the one before has arrived or is lost. (Frames are forwarded by the
// core, like those that a cut needs.)
//
// Receivers believe a forwarded row as far as they believe the member that forwards it, since ports
// authenticate only hops. See docs/decisions/0005-groups.md.
type rowForward struct {
	origin, to fabric.MemberID
	body       []byte // of the newest row
	fresh      bool   // body has not been sent
	ticket     uint64 // of the row under way, 0: none
}

// forwardRow takes a row that is newer than all before it. With all it goes to every peer that can
// be reached, except the one it came from; see barrier.Core.PartlyCut.
func (s *portDriver) forwardRow(from fabric.MemberID, row *fabric.Row, all bool) {
	forwards := s.endpoint.core.barrier.Forwards()
	for _, p := range s.endpoint.peers {
		if p.id == row.Owner || p.id == from || !(all && s.endpoint.up[p.id] || slices.Contains(forwards, barrier.Forward{Origin: row.Owner, To: p.id})) {
			continue
		}
		r := s.rowForward(row.Owner, p.id)
		r.body, r.fresh = fabric.AppendRow(append(r.body[:0], flagRow), row), true
		s.sendNext(r)
	}
}

func (s *portDriver) rowForward(of, to fabric.MemberID) *rowForward {
	for _, r := range s.rowForwards {
		if r.origin == of && r.to == to {
			return r
		}
	}
	s.rowForwards = slices.DeleteFunc(s.rowForwards, func(r *rowForward) bool { return s.endpoint.peer(r.origin) == nil || s.endpoint.peer(r.to) == nil })
	r := &rowForward{origin: of, to: to}
	s.rowForwards = append(s.rowForwards, r)
	return r
}

func (s *portDriver) sendNext(r *rowForward) {
	if !r.fresh || r.ticket != 0 {
		return
	}
	s.ticket++
	r.fresh = false
	if s.port.Send([]fabric.Outgoing{{To: []fabric.MemberID{r.to}, Body: r.body, Lane: fabric.LaneControl, Class: fabric.ClassAgreed, Ticket: s.ticket}}) == nil {
		r.ticket = s.ticket
	}
}

// rowSettled reports whether a ticket was that of a forwarded row.
func (s *portDriver) rowSettled(ticket uint64) bool {
	for _, r := range s.rowForwards {
		if r.ticket == ticket {
			r.ticket = 0
			s.sendNext(r)
			return true
		}
	}
	return false
}

// parseForwardedRow reads the row in a frame that forwards one; nil if the frame is of another
// kind.
func parseForwardedRow(from fabric.MemberID, f *fabric.Frame) (*fabric.Row, error) {
	if f.Class != fabric.ClassAgreed || len(f.Body) == 0 || f.Body[0] != flagRow {
		return nil, nil
	}
	row, err := fabric.ParseRow(f.Body[1:])
	if err != nil || row.Owner == from {
		return nil, fmt.Errorf("%w: a row of %v forwarded by %v: %w", ErrMalformed, row.Owner, from, err)
	}
	return &row, nil
}
