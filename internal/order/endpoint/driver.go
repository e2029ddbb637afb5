package endpoint

import (
	"slices"

	"github.com/raftdv/dv/fabric"
)

// A Driver connects an endpoint to a port. It assigns a version to each row and a ticket to each
// frame, and maps the port's acks and losses back to frames. Groups use it with real ports and tests
// use it with simulated ones. It is not safe for concurrent use.
type Driver struct {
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

// NewDriver returns a driver that transmits the output of e on p.
func NewDriver(e *Endpoint, p fabric.Port) *Driver {
	return &Driver{
		endpoint:    e,
		port:        p,
		self:        e.cfg.Self,
		incarnation: e.cfg.Incarnation,
		pending:     map[uint64]*pendingSend{},
	}
}

// NextTicket returns an unused ticket, for a frame that the caller sends on the same port.
func (s *Driver) NextTicket() uint64 {
	s.ticket++
	return s.ticket
}

// Transmit sends the frames in a, and publishes the row if a requires it.
func (s *Driver) Transmit(now Instant, a *Actions) {
	// Frames go first, because a peer can use the row's promise only once it has them.
	if len(a.Sends) > 0 {
		s.sendFrames(now, a.Sends)
	}
	if a.Publish || len(a.PublishTo) > 0 {
		s.publish(a)
	}
}

func (s *Driver) sendFrames(now Instant, sends []Send) {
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

func (s *Driver) publish(a *Actions) {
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

// SendPackets sends the packets of a service. They have no tickets, because flows detect losses
// from end to end.
func (s *Driver) SendPackets(packets []fabric.Outgoing) {
	if len(packets) > 0 {
		_ = s.port.Send(packets)
	}
}

// A PacketHandler processes the body of a packet. It returns an error if the packet violates the protocol.
type PacketHandler func(now Instant, from fabric.MemberID, body []byte) error

// Dispatch processes an agreed or safe frame. It passes a packet to the handler, and any other frame to
// the endpoint. Errors are also reported in Actions.Faults.
func (s *Driver) Dispatch(now Instant, from fabric.MemberID, f *fabric.Frame, packet PacketHandler) error {
	if !isPacket(f) {
		return s.frame(now, from, f)
	}

	// A beacon may come from another group, and does not show that a member of this one is alive.
	if f.Body[0] != FlagBeacon {
		s.endpoint.Heard(now, from)
	}
	err := packet(now, from, f.Body)
	return s.endpoint.reportFault(now, from, err)
}

// refused treats the frames that are listed in an error from Port.Send as lost.
func (s *Driver) refused(now Instant, err error) {
	refusals, _ := err.(*fabric.SendError)
	if refusals == nil {
		return
	}
	for _, r := range refusals.Refused {
		s.Settle(now, r.To, r.Ticket, true)
	}
}

// Row processes a peer's row and forwards it to members that have no direct link to that peer.
func (s *Driver) Row(now Instant, row *fabric.Row) error {
	return s.takeRow(now, row.Owner, row, true)
}

// takeRow processes a row received from a peer. direct is true for the peer's own row and false for
// a forwarded row.
func (s *Driver) takeRow(now Instant, from fabric.MemberID, row *fabric.Row, direct bool) error {
	vc := s.endpoint.core.viewChange
	was := vc.Revision()
	newer, err := s.endpoint.Row(now, row, direct)
	if err != nil || !newer {
		return err // Each version is forwarded only once, so a flood ends.
	}

	// Members derive the forwarding tree from the rows, so a row that may change the tree cannot rely
	// on it.
	flood := vc.Revision() != was && vc.PartlyCut()
	s.forwardRow(from, row, flood)
	return nil
}

// frame processes an agreed or safe frame, which may contain another member's row.
func (s *Driver) frame(now Instant, from fabric.MemberID, f *fabric.Frame) error {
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

// Settle processes the port's report that a frame was acknowledged by one destination, or was lost.
func (s *Driver) Settle(now Instant, to fabric.MemberID, ticket uint64, lost bool) {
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
