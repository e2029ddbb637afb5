package ordered

import (
	"slices"

	"github.com/raftdv/dv/fabric"
)

// A portDriver connects an endpoint to a port. It assigns a version to each row and a ticket to each
// frame, and maps the port's acks and losses back to frames. Groups use it with real ports and tests
// use it with simulated ones. It is not safe for concurrent use.
type portDriver struct {
	endpoint    *Endpoint
	port        fabric.Port
	self        fabric.MemberID
	incarnation uint64

	version uint64                  // version of the last row published
	ticket  uint64                  // last ticket assigned to a frame
	pending map[uint64]*pendingSend // keyed by ticket

	// These buffers are reused by each call of transmit.
	sections  []byte
	batch     []fabric.Outgoing
	publishTo []fabric.MemberID

	// rowForwards holds the forwarding state for each pair of origin and destination. Entries for
	// former peers are pruned when a new entry is added.
	rowForwards []*rowForward
}

// A pendingSend is a frame whose outcome is not yet known for all destinations.
type pendingSend struct {
	send        Send
	outstanding int
}

func newPortDriver(e *Endpoint, p fabric.Port) *portDriver {
	return &portDriver{
		endpoint:    e,
		port:        p,
		self:        e.cfg.Self,
		incarnation: e.cfg.Incarnation,
		pending:     map[uint64]*pendingSend{},
	}
}

// transmit sends the frames in a, and publishes the row if a requires it.
func (s *portDriver) transmit(now Instant, a *Actions) {
	// Frames go first, because a peer can use the row's promise only once it has them.
	if len(a.Sends) > 0 {
		s.sendFrames(now, a.Sends)
	}
	if a.Publish || len(a.PublishTo) > 0 {
		s.publish(a)
	}
}

func (s *portDriver) sendFrames(now Instant, sends []Send) {
	s.batch = s.batch[:0]
	for i := range sends {
		m := &sends[i]
		s.ticket++
		s.pending[s.ticket] = &pendingSend{send: *m, outstanding: len(m.To)}
		s.batch = append(s.batch, fabric.Outgoing{
			To:        m.To,
			Body:      m.Body,
			Lane:      fabric.LaneAppend,
			Class:     m.Class,
			Stream:    m.Stream,
			Timestamp: m.Timestamp,
			Ticket:    s.ticket,
		})
	}

	err := s.port.Send(s.batch)
	s.refused(now, err)
}

func (s *portDriver) publish(a *Actions) {
	s.version++
	s.sections = s.endpoint.AppendSection(s.sections[:0])
	row := fabric.Row{Owner: s.self, Incarnation: s.incarnation, Version: s.version, Sections: s.sections}

	// Members that are waiting for the row come first.
	s.publishTo = append(s.publishTo[:0], a.PublishTo...)
	for _, p := range s.endpoint.peers {
		if a.Publish && !slices.Contains(a.PublishTo, p.id) {
			s.publishTo = append(s.publishTo, p.id)
		}
	}

	// Publish fails only on a closed port, and the next heartbeat publishes the row again anyway.
	_ = s.port.Publish(row, s.publishTo)
}

// sendPackets sends the packets of a service. They have no tickets, because flows detect losses
// from end to end.
func (s *portDriver) sendPackets(packets []fabric.Outgoing) {
	if len(packets) > 0 {
		_ = s.port.Send(packets)
	}
}

// dispatch is like frame, but passes packets to the service.
func (s *portDriver) dispatch(now Instant, from fabric.MemberID, f *fabric.Frame, to *service) error {
	if !isPacket(f) {
		return s.frame(now, from, f)
	}

	s.endpoint.Heard(now, from)
	err := to.packet(now, f.Body)
	return s.endpoint.reportFault(now, from, err)
}

// refused treats the frames that are listed in an error from Port.Send as lost.
func (s *portDriver) refused(now Instant, err error) {
	refusals, _ := err.(*fabric.SendError)
	if refusals == nil {
		return
	}
	for _, r := range refusals.Refused {
		s.settle(now, r.To, r.Ticket, true)
	}
}

// row processes a peer's row and forwards it to members that have no direct link to that peer.
func (s *portDriver) row(now Instant, row *fabric.Row) error {
	return s.takeRow(now, row.Owner, row, true)
}

// takeRow processes a row received from a peer. direct is true for the peer's own row and false for
// a forwarded row.
func (s *portDriver) takeRow(now Instant, from fabric.MemberID, row *fabric.Row, direct bool) error {
	b := s.endpoint.core.barrier
	was := b.Revision()
	newer, err := s.endpoint.Row(now, row, direct)
	if err != nil || !newer {
		return err // Each version is forwarded only once, so a flood ends.
	}

	// Members derive the forwarding tree from the rows, so a row that may change the tree cannot rely
	// on it.
	flood := b.Revision() != was && b.PartlyCut()
	s.forwardRow(from, row, flood)
	return nil
}

// frame processes an agreed or safe frame, which may contain another member's row.
func (s *portDriver) frame(now Instant, from fabric.MemberID, f *fabric.Frame) error {
	row, err := parseForwardedRow(from, f)
	if err != nil {
		return s.endpoint.reportFault(now, from, err)
	}
	if row == nil {
		return s.endpoint.Frame(now, from, f, true)
	}

	s.endpoint.Heard(now, from)
	return s.takeRow(now, from, row, false)
}

// settle processes the port's report that a frame was acknowledged by one destination, or was lost.
func (s *portDriver) settle(now Instant, to fabric.MemberID, ticket uint64, lost bool) {
	if ticket == 0 {
		return // a lost packet
	}

	f := s.pending[ticket]
	if f == nil {
		s.rowSettled(ticket)
		return
	}

	f.outstanding--
	if f.outstanding == 0 {
		delete(s.pending, ticket)
	}
	if lost {
		s.endpoint.Lost(now, to, f.send)
	}
}
