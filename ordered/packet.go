package ordered

import (
	"encoding/binary"
	"fmt"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// Kinds of packets.
const (
	packetBlock = iota
	packetAck
	packetReport  // a direct report; see commit.go, and throttle.sendNotices for one without a position
	packetPoll    // a direct report that asks for the receiver's
	packetInquiry // asks for the latest reports that the destination has from the listed receivers
	packetKinds
)

// A packet is a block of a flow, an acknowledgement, a report or an inquiry. It travels in a frame of class agreed
// whose first byte is endpoint.FlagPacket, and it is not ordered.
type packet struct {
	to     fabric.MemberID // final destination
	relays int             // number of relays that the packet has passed
	kind   int
	sender viewchange.Instance // sender of the flow or the report
	flow   flowID
	// receivers lists all receivers of a block or a report, or only the receiver that sends an acknowledgement.
	// In an inquiry, it lists the members whose reports are missing.
	receivers []viewchange.Instance
	block     uint64
	ack       flowAck
	synced    position // of a report; in an inquiry, the sender's last committed position
	data      []byte
}

// maxPacketHeader is the maximum size of a packet without its data.
const maxPacketHeader = 4 + 8*binary.MaxVarintLen64 + (1+viewchange.MaxMembers)*maxInstanceSize

func appendPacket(dst []byte, p *packet) []byte {
	dst = append(dst, endpoint.FlagPacket)
	dst = appendUints(dst, uint64(p.to), uint64(p.relays), uint64(p.kind))
	dst = appendUints(dst, p.flow.transfer, p.flow.view, p.block)
	dst = appendUints(dst, p.ack.received, p.ack.limit)
	dst = appendPosition(dst, p.synced)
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
		relays: d.length(viewchange.MaxMembers),
		kind:   d.length(packetKinds - 1),
		flow:   flowID{transfer: d.Uvarint(), view: d.Uvarint()},
		block:  d.Uvarint(),
		ack:    flowAck{received: d.Uvarint(), limit: d.Uvarint()},
		synced: d.position(),
		sender: d.instance(),
	}
	p.receivers = make([]viewchange.Instance, d.length(viewchange.MaxMembers))
	for i := range p.receivers {
		p.receivers[i] = d.instance()
	}
	p.data = d.Rest()

	if d.Failed() || len(p.receivers) == 0 || len(p.data) > maxBlock {
		return packet{}, fmt.Errorf("%w: cannot decode a %d-byte packet", endpoint.ErrMalformed, len(body))
	}
	return p, nil
}

// lane returns the priority of the packet. Large messages and snapshots yield to everything else.
func (p *packet) lane() fabric.Lane {
	switch {
	case p.kind != packetBlock:
		return fabric.LaneControl
	case p.flow.isKeyed():
		return fabric.LaneAppend
	}
	return fabric.LaneBulk
}
