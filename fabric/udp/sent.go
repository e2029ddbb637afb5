package udp

import (
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
)

const (
	// maxOutstanding bounds the packet numbers between the oldest outstanding packet
	// and the newest: the memory of sentPackets, and less than replayWindow.
	maxOutstanding = 1 << 13
	// maxRangesPerPacket bounds the stream chunks of one packet.
	maxRangesPerPacket = 4
)

// streamRange is a range of a lane's stream.
type streamRange struct {
	offset uint64
	n      uint32
	lane   fabric.Lane
}

// sentPacket remembers what a packet carried, until it is settled.
type sentPacket struct {
	at       int64
	size     uint32
	ranges   [maxRangesPerPacket]streamRange
	count    uint8
	inFlight bool // wants an ack and is neither acked nor lost
	acked    bool
	mtuProbe bool   // path MTU
	row      uint64 // version carried, if hasRow
	hasRow   bool
	window   uint64 // sequence of the credit carried; 0: none
	skipped  [fabric.Lanes]uint64
	hasSkip  [fabric.Lanes]bool
}

// sentPackets is the window of packets that are not settled. Packet numbers
// are consecutive, so it is a ring.
type sentPackets struct {
	ring  port.Queue[sentPacket]
	first uint64 // packet number of the front
	// inFlight counts packets that want an ack and have none.
	inFlight int
}

func (s *sentPackets) next() uint64 { return s.first + uint64(s.ring.Len()) }

// add records the packet with number next. Packets that nobody acknowledges
// for their own sake only hold the place.
func (s *sentPackets) add(p *sentPacket) {
	if p.inFlight {
		s.inFlight++
	}
	s.ring.Push(*p)
	s.trim()
}

// get returns an outstanding packet, or nil.
func (s *sentPackets) get(number uint64) *sentPacket {
	if number < s.first || number >= s.next() {
		return nil
	}
	if p := s.ring.At(int(number - s.first)); p.inFlight {
		return p
	}
	return nil
}

// unacked returns a packet of which no acknowledgement is known, whether it wants
// one or not, unless it was dropped; it stays valid until trim.
func (s *sentPackets) unacked(number uint64) *sentPacket {
	if number < s.first || number >= s.next() {
		return nil
	}
	if p := s.ring.At(int(number - s.first)); !p.acked {
		return p
	}
	return nil
}

// remove takes p out of the account.
func (s *sentPackets) remove(p *sentPacket) {
	p.inFlight = false
	s.inFlight--
}

// trim drops settled packets from the front.
func (s *sentPackets) trim() {
	for s.ring.Len() > 0 && !s.ring.Front().inFlight {
		s.ring.Pop()
		s.first++
	}
}

// full: nothing that wants an ack may be sent but probes.
func (s *sentPackets) full() bool { return s.ring.Len() >= maxOutstanding }

// exhausted: nothing at all may be sent.
func (s *sentPackets) exhausted() bool { return s.ring.Len() >= 2*maxOutstanding-1 }
