package endpoint

import (
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// A rowForward forwards the row of one member to another member that has no direct link to it. Only
// the newest row is sent, and only after the previous one has arrived or been lost. Frames are
// forwarded by the core instead.
//
// Ports authenticate only the last hop, so a forwarded row is only as trustworthy as its forwarder.
// See docs/design/order.md.
type rowForward struct {
	origin fabric.MemberID
	to     fabric.MemberID
	body   []byte // encoding of the newest row
	fresh  bool   // body has not been sent
	ticket uint64 // ticket of the row in flight, or 0
}

// forwardRow forwards a member's new row along the forwarding tree. If all is true, the row is also
// flooded to every reachable peer except the one it came from. See viewchange.Core.PartlyCut.
func (s *Driver) forwardRow(from fabric.MemberID, row *fabric.Row, all bool) {
	vc := s.endpoint.core.viewChange
	forwards := vc.Forwards()
	for _, p := range s.endpoint.peers {
		if p.id == row.Owner || p.id == from {
			continue
		}

		// The tree may lead through a faulty member, so all help a peer that waits for the row's owner.
		flooded := (all || vc.SuspectsMember(p.id, row.Owner)) && s.endpoint.up[p.id]
		if !flooded && !slices.Contains(forwards, viewchange.Forward{Origin: row.Owner, To: p.id}) {
			continue
		}

		// The port has copied any row in flight, so the buffer can be reused.
		r := s.rowForward(row.Owner, p.id)
		r.body = append(r.body[:0], flagRow)
		r.body = fabric.AppendRow(r.body, row)
		r.fresh = true
		s.sendNext(r)
	}
}

func (s *Driver) rowForward(of, to fabric.MemberID) *rowForward {
	for _, r := range s.rowForwards {
		if r.origin == of && r.to == to {
			return r
		}
	}

	s.rowForwards = slices.DeleteFunc(s.rowForwards, func(r *rowForward) bool {
		return s.endpoint.peer(r.origin) == nil || s.endpoint.peer(r.to) == nil
	})

	r := &rowForward{origin: of, to: to}
	s.rowForwards = append(s.rowForwards, r)
	return r
}

func (s *Driver) sendNext(r *rowForward) {
	if !r.fresh || r.ticket != 0 {
		return
	}

	s.ticket++
	r.fresh = false // A refused row is not retried, because the origin's next heartbeat replaces it.
	err := s.port.Send([]fabric.Outgoing{{
		To:     []fabric.MemberID{r.to},
		Body:   r.body,
		Lane:   fabric.LaneControl,
		Class:  fabric.ClassAgreed,
		Ticket: s.ticket,
	}})
	if err == nil {
		r.ticket = s.ticket
	}
}

// rowSettled handles the ack or loss of a forwarded row by sending the next pending one. It ignores
// unknown tickets.
func (s *Driver) rowSettled(ticket uint64) {
	for _, r := range s.rowForwards {
		if r.ticket == ticket {
			r.ticket = 0
			s.sendNext(r)
			return
		}
	}
}

// parseForwardedRow decodes the row that f forwards on behalf of another member. It returns nil if f
// is another kind of frame.
func parseForwardedRow(from fabric.MemberID, f *fabric.Frame) (*fabric.Row, error) {
	if f.Class != fabric.ClassAgreed || len(f.Body) == 0 || f.Body[0] != flagRow {
		return nil, nil
	}

	row, err := fabric.ParseRow(f.Body[1:])
	if err != nil {
		return nil, fmt.Errorf("%w: cannot decode the row forwarded by member %v: %w", ErrMalformed, from, err)
	}
	if row.Owner == from {
		return nil, fmt.Errorf("%w: member %v sent its own state as if forwarding it for another member",
			ErrMalformed, from)
	}
	return &row, nil
}
