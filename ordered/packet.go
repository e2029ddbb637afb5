package ordered

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/barrier"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// A packet is a block of a flow or an acknowledgement. It travels in a frame of class agreed whose
// first byte is endpoint.FlagPacket, and it is not ordered.
type packet struct {
	to     fabric.MemberID // final destination
	relays int             // number of relays that the packet has passed
	isAck  bool
	sender barrier.Instance // sender of the flow
	flow   flowID
	// receivers lists all receivers of a block, or only the receiver that sends an acknowledgement.
	receivers []barrier.Instance
	block     uint64
	ack       flowAck
	data      []byte
}

// maxPacketHeader is the maximum size of a packet without its data.
const maxPacketHeader = 4 + 6*binary.MaxVarintLen64 + (1+barrier.MaxMembers)*maxInstanceSize

func appendPacket(dst []byte, p *packet) []byte {
	dst = append(dst, endpoint.FlagPacket)
	dst = appendUints(dst, uint64(p.to), uint64(p.relays), bit(p.isAck))
	dst = appendUints(dst, p.flow.transfer, p.flow.view, p.block)
	dst = appendUints(dst, p.ack.received, p.ack.limit)
	dst = appendInstance(dst, p.sender)

	dst = appendUints(dst, uint64(len(p.receivers)))
	for _, r := range p.receivers {
		dst = appendInstance(dst, r)
	}
	return append(dst, p.data...)
}

// parsePacket decodes the body of a frame that begins with endpoint.FlagPacket. The data aliases body.
func parsePacket(body []byte) (packet, error) {
	d := newDecoder(body[1:])
	p := packet{
		to:     d.member(),
		relays: d.length(barrier.MaxMembers),
		isAck:  d.length(1) == 1,
		flow:   flowID{transfer: d.Uvarint(), view: d.Uvarint()},
		block:  d.Uvarint(),
		ack:    flowAck{received: d.Uvarint(), limit: d.Uvarint()},
		sender: d.instance(),
	}
	p.receivers = make([]barrier.Instance, d.length(barrier.MaxMembers))
	for i := range p.receivers {
		p.receivers[i] = d.instance()
	}
	p.data = d.Rest()

	if d.Failed() || len(p.receivers) == 0 || len(p.data) > maxBlock {
		return packet{}, fmt.Errorf("%w: cannot decode a %d-byte block or acknowledgement", endpoint.ErrMalformed, len(body))
	}
	return p, nil
}

// lane returns the priority of the packet. Large messages and snapshots yield to everything else.
func (p *packet) lane() fabric.Lane {
	switch {
	case p.isAck:
		return fabric.LaneControl
	case p.flow.isKeyed():
		return fabric.LaneAppend
	}
	return fabric.LaneBulk
}

// route sends a packet toward its destination, through a relay if the direct link is cut.
func (s *service) route(p *packet) {
	b := s.endpoint.Barrier()
	next := p.to
	if !b.Linked(next) {
		if relays := b.Relays(next); len(relays) > 0 {
			next = relays[0]
		}
	}

	// The header is usually much smaller than its maximum.
	body := appendPacket(make([]byte, 0, 32*(1+len(p.receivers))+len(p.data)), p)
	s.out.packets = append(s.out.packets, fabric.Outgoing{
		To:    []fabric.MemberID{next},
		Body:  body,
		Lane:  p.lane(),
		Class: fabric.ClassAgreed,
	})
}

// sendBlock sends a block of a local flow into the pipeline.
func (s *service) sendBlock(f *flowSender, block uint64, data []byte) {
	s.forward(packet{sender: s.self, flow: f.id, receivers: f.receivers, block: block, data: data}, 0)
}

// forward sends a block to the children of the given node of its pipeline.
func (s *service) forward(p packet, node int) {
	for _, child := range appendChildren(nil, 1+len(p.receivers), node, p.block) {
		p.to = p.receivers[child-1].Member // Node 0 is the sender.
		p.relays = 0
		s.route(&p)
	}
}

// sendAck acknowledges the blocks of a flow, if that is due.
func (s *service) sendAck(sender barrier.Instance, flow flowID, r *flowReceiver) {
	ack, due := r.takeAck()
	if !due {
		return
	}

	s.route(&packet{
		to:        sender.Member,
		isAck:     true,
		sender:    sender,
		flow:      flow,
		receivers: []barrier.Instance{s.self},
		ack:       ack,
	})
}

// packet processes a received packet and retains its body. Packets of unknown flows are dropped.
// They are either late, or early enough to be retransmitted.
func (s *service) packet(now endpoint.Instant, body []byte) error {
	s.now = now
	p, err := parsePacket(body)
	if err != nil {
		return err
	}

	switch {
	case p.to != s.endpoint.Config().Self:
		// Routes can contain loops while the members' rows differ. No valid route has as many relays
		// as there are peers.
		p.relays++
		if p.relays < min(s.endpoint.NumPeers(), barrier.MaxMembers) {
			s.route(&p)
		}
	case p.isAck:
		s.receiveAck(&p)
	default:
		s.receiveBlock(&p)
	}
	return nil
}

func (s *service) receiveAck(p *packet) {
	if p.sender != s.self {
		return // The flow belongs to an earlier instance of this member.
	}
	from := p.receivers[0]

	if p.flow.isKeyed() {
		if c := s.channel(from); c != nil && c.out.id == p.flow {
			c.out.ack(s.now.Mono, from, p.ack)
		}
		return
	}

	t := s.upload(p.flow.transfer)
	if t == nil || t.flow == nil {
		return
	}
	if advanced := t.flow.ack(s.now.Mono, from, p.ack); advanced {
		t.progressAt = s.now.Mono
	}
}

func (s *service) receiveBlock(p *packet) {
	i := slices.Index(p.receivers, s.self)
	if i < 0 {
		return
	}

	s.forward(*p, 1+i) // A duplicate is forwarded too, because it may have been resent for a child.

	if p.flow.isKeyed() {
		// Both directions of a channel begin in the same view, and so have the same ID.
		if c := s.channel(p.sender); c != nil && c.out.id == p.flow {
			c.in.add(p.block, p.data, len(p.receivers))
		}
	} else if t := s.download(p.sender, p.flow.transfer); t != nil && t.view == p.flow.view {
		before := t.flow.buffered
		t.flow.add(p.block, p.data, len(p.receivers))
		if t.isArchive() {
			s.noteDownloaded(int64(t.flow.buffered - before))
		}
	}
}
