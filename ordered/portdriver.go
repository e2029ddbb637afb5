package ordered

import (
	"slices"

	"github.com/raftdv/dv/fabric"
)

// portDriver connects an endpoint to a port: it numbers rows and tickets, and knows which frame a
// ticket was for. It is not safe for concurrent use. Groups use it on real ports, tests on
// simulated ones.
type portDriver struct {
	endpoint    *Endpoint
	port        fabric.Port
	self        fabric.MemberID
	incarnation uint64
	version     uint64                  // of the row
	ticket      uint64                  // last one that was given
	pending     map[uint64]*pendingSend // by ticket
	sections    []byte
	batch       []fabric.Outgoing
	publishTo   []fabric.MemberID
	rowForwards []*rowForward // at most one for each pair of peers; those of former peers stay until the next one is made
}

// pendingSend is a frame whose fate is not known at all destinations.
type pendingSend struct {
	send        Send
	outstanding int
}

func newPortDriver(e *Endpoint, p fabric.Port) *portDriver {
	return &portDriver{endpoint: e, port: p, self: e.cfg.Self, incarnation: e.cfg.Incarnation, pending: map[uint64]*pendingSend{}}
}

// transmit sends and publishes what the endpoint wants.
func (s *portDriver) transmit(now Instant, a *Actions) {
	s.batch = s.batch[:0]
	for i := range a.Sends {
		m := &a.Sends[i]
		s.ticket++
		s.pending[s.ticket] = &pendingSend{*m, len(m.To)}
		s.batch = append(s.batch, fabric.Outgoing{
			To: m.To, Body: m.Body, Lane: fabric.LaneAppend, Class: m.Class, Stream: m.Stream, Timestamp: m.Timestamp, Ticket: s.ticket,
		})
	}
	if len(s.batch) > 0 {
		s.refused(now, s.port.Send(s.batch))
	}
	if a.Publish || len(a.PublishTo) > 0 {
		s.version++
		s.sections = s.endpoint.AppendSection(s.sections[:0])
		s.publishTo = append(s.publishTo[:0], a.PublishTo...) // members that wait for the row come first
		for _, p := range s.endpoint.peers {
			if a.Publish && !slices.Contains(a.PublishTo, p.id) {
				s.publishTo = append(s.publishTo, p.id)
			}
		}
		// Only a closed port refuses it, and the next beat comes anyway.
		_ = s.port.Publish(fabric.Row{Owner: s.self, Incarnation: s.incarnation, Version: s.version, Sections: s.sections}, s.publishTo)
	}
}

func (s *portDriver) refused(now Instant, err error) {
	refusals, _ := err.(*fabric.SendError)
	if refusals == nil {
		return
	}
	for _, r := range refusals.Refused {
		s.settle(now, r.To, r.Ticket, true)
	}
}

// row takes a peer's row, and forwards it to members that do not hear that peer.
func (s *portDriver) row(now Instant, row *fabric.Row) error {
	return s.takeRow(now, row.Owner, row, true)
}

// takeRow takes a row that came from a peer: direct if it is the peer's own, otherwise forwarded.
func (s *portDriver) takeRow(now Instant, from fabric.MemberID, row *fabric.Row, direct bool) error {
	b := s.endpoint.core.barrier
	was := b.Revision()
	newer, err := s.endpoint.Row(now, row, direct)
	if newer && err == nil {
		s.forwardRow(from, row, b.Revision() != was && b.PartlyCut())
	}
	return err
}

// frame takes an agreed or safe frame, or a forwarded row.
func (s *portDriver) frame(now Instant, from fabric.MemberID, f *fabric.Frame) error {
	row, err := parseForwardedRow(from, f)
	if err != nil || row == nil {
		if err == nil {
			return s.endpoint.Frame(now, from, f, true)
		}
		return s.endpoint.reportFault(now, from, err)
	}
	s.endpoint.Heard(now, from)
	return s.takeRow(now, from, row, false)
}

// settle takes the result of a ticket at one destination.
func (s *portDriver) settle(now Instant, to fabric.MemberID, ticket uint64, lost bool) {
	f := s.pending[ticket]
	if f == nil {
		s.rowSettled(ticket)
		return
	}
	if f.outstanding--; f.outstanding == 0 {
		delete(s.pending, ticket)
	}
	if lost {
		s.endpoint.Lost(now, to, f.send)
	}
}
