package udp

import (
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
)

const (
	// maxOutstanding limits the distance between the oldest packet in flight and the newest packet.
	// It bounds the memory of sentPackets and must be less than replayWindow.
	maxOutstanding = 1 << 13
	// maxRangesPerPacket is the maximum number of stream chunks in a packet.
	maxRangesPerPacket = 4
)

// A streamRange is a range of bytes in a lane's stream.
type streamRange struct {
	offset uint64
	n      uint32
	lane   fabric.Lane
}

// A sentPacket records the contents of a packet until the packet is acknowledged or declared lost.
type sentPacket struct {
	at       int64  // when the packet was sent
	size     uint32 // datagram size in bytes
	ranges   [maxRangesPerPacket]streamRange
	count    uint8  // number of ranges in use
	inFlight bool   // ack-eliciting, and neither acknowledged nor lost
	acked    bool   // never set together with inFlight
	mtuProbe bool   // the packet is a path MTU probe
	row      uint64 // version counter (link.row.seq) of the row in the packet, if hasRow
	hasRow   bool
	window   uint64               // counter (link.credit.seq) of the flow control update in the packet, or 0
	skipped  [fabric.Lanes]uint64 // offset in each lane's skip chunk, if hasSkip
	hasSkip  [fabric.Lanes]bool
}

// sentPackets tracks all packets from the oldest packet in flight onwards. Packet numbers are
// consecutive, so they index a queue.
//
// Invariants:
//
//  1. Element i of ring is packet first+i, and next() never decreases.
//  2. After trim, ring is empty or begins with a packet in flight.
type sentPackets struct {
	ring  port.Queue[sentPacket]
	first uint64 // packet number of the front of ring
	// inFlight is the number of ack-eliciting packets that are neither acknowledged nor lost.
	inFlight int
}

// next returns the number of the next packet.
func (s *sentPackets) next() uint64 {
	return s.first + uint64(s.ring.Len())
}

// add records the next packet. A packet that is not ack-eliciting only serves as a placeholder in
// the queue.
func (s *sentPackets) add(p *sentPacket) {
	if p.inFlight {
		s.inFlight++
	}
	s.ring.Push(*p)
	s.trim()
}

// get returns the packet with the given number if it is in flight, and nil otherwise.
func (s *sentPackets) get(number uint64) *sentPacket {
	if number < s.first || number >= s.next() {
		return nil
	}
	if p := s.ring.At(int(number - s.first)); p.inFlight {
		return p
	}
	return nil
}

// unacked returns the packet with the given number if it is still tracked and not acknowledged,
// even if it is not ack-eliciting. The pointer is valid until the next call to trim.
func (s *sentPackets) unacked(number uint64) *sentPacket {
	if number < s.first || number >= s.next() {
		return nil
	}
	if p := s.ring.At(int(number - s.first)); !p.acked {
		return p
	}
	return nil
}

// remove marks p, which must be in flight, as no longer in flight. p keeps its place until trim, so
// the caller can go on iterating over packet numbers.
func (s *sentPackets) remove(p *sentPacket) {
	p.inFlight = false
	s.inFlight--
}

// trim drops the packets before the oldest packet in flight.
func (s *sentPackets) trim() {
	for s.ring.Len() > 0 && !s.ring.Front().inFlight {
		s.ring.Pop()
		s.first++
	}
}

// full reports whether too many packets are outstanding to send more data. Acknowledgements and
// other control information may still be sent. Otherwise two ends that were both full would each
// wait for an ack that the other may not send.
func (s *sentPackets) full() bool {
	return s.ring.Len() >= maxOutstanding
}

// exhausted reports whether too many packets are outstanding to send any packet. The limit keeps
// the oldest packet in flight within the peer's replayWindow.
func (s *sentPackets) exhausted() bool {
	return s.ring.Len() >= 2*maxOutstanding-1
}
