package ordered

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// Keyed messages and seals travel in one flow from each producer to each consumer, so a seal
// follows all messages that it covers. The flow is a sequence of records:
//
//	length of the rest (4 bytes, little-endian)
//	the kind of the record
//	for a message or a seal: the encoded key, as a byte string
//	for a reply: the sequence number of the query, and the reason for a failure as a byte string
//	the message or the reply

// Kinds of records.
const (
	recordMessage = iota
	recordSeal
	recordReply
)

const (
	// recordHeader is the size of a record's length, and maxRecord is its largest valid value.
	recordHeader = 4
	maxRecord    = MaxMessage + 2*maxKeyName
)

// A channel is the pair of keyed flows between the local instance and a peer.
type channel struct {
	peer   viewchange.Instance
	out    *flowSender
	in     flowReceiver
	unread []byte // data from in that has not been processed
	// replies is the size of the replies that were written to out after the latest message or seal.
	replies int
	opened  int  // open keys that the peer was the first to mention
	warned  bool // whether a warning about maxOpenKeys has been issued
	broken  bool // whether the peer has sent a malformed record
}

// writeRecord sends a record. The header begins with space for the record's length.
func (c *channel) writeRecord(header, body []byte) {
	binary.LittleEndian.PutUint32(header, uint32(len(header)-recordHeader+len(body)))
	c.out.write(header)
	c.out.write(body)
}

// channels holds one channel for each member of the view, including the local one.
type channels struct {
	*local
	router *router

	all []*channel
}

func (cs *channels) find(peer viewchange.Instance) *channel {
	for _, c := range cs.all {
		if c.peer == peer {
			return c
		}
	}
	return nil
}

// open creates the channels to the new members of the view.
func (cs *channels) open() {
	for _, m := range cs.view.Members {
		if cs.find(m) == nil {
			out := newFlowSender(flowID{view: cs.view.Number}, cs.cfg.blockSize, []viewchange.Instance{m}, maxFlowWindow)
			cs.all = append(cs.all, &channel{peer: m, out: out})
		}
	}
}

// retain removes and returns the channels to instances that are not among members.
func (cs *channels) retain(members []viewchange.Instance) (closed []*channel) {
	cs.all = slices.DeleteFunc(cs.all, func(c *channel) bool {
		if slices.Contains(members, c.peer) {
			return false
		}
		closed = append(closed, c)
		return true
	})
	return closed
}

// transmit sends the acknowledgements and blocks that are due.
func (cs *channels) transmit() {
	for _, c := range cs.all {
		if c.peer != cs.self {
			cs.router.sendAck(c.peer, c.out.id, &c.in)
			c.out.transmit(cs.now.Mono, cs.router.sendBlock)
		}
	}
}

// deadline returns the time of the next retransmission, or never.
func (cs *channels) deadline() time.Duration {
	at := never
	for _, c := range cs.all {
		at = min(at, c.out.deadline)
	}
	return at
}

func (cs *channels) receiveAck(p *packet) {
	if c := cs.find(p.receivers[0]); c != nil && c.out.id == p.flow {
		c.out.ack(cs.now.Mono, c.peer, p.ack)
	}
}

func (cs *channels) receiveBlock(p *packet) {
	// Both directions of a channel begin in the same view, and so have the same ID.
	if c := cs.find(p.sender); c != nil && c.out.id == p.flow {
		c.in.add(p.block, p.data, len(p.receivers))
	}
}

// nextData returns more data from a producer, or nil. The local member's data needs no packets.
func (cs *channels) nextData(c *channel) (data []byte) {
	if c.peer != cs.self {
		return c.in.read()
	}

	data = c.out.unsent
	c.out.unsent = nil
	c.out.buffered = 0
	return data
}

// breakChannel stops reading from a producer, so that no seal after a lost record is believed.
func (cs *channels) breakChannel(c *channel) {
	c.broken = true
	cs.warn("member %v sent a malformed keyed message; its keys cannot complete until it is restarted", c.peer.Member)
}

// owedConsumers returns the other members that have not acknowledged all keyed messages and seals.
func (cs *channels) owedConsumers() (ids []fabric.MemberID) {
	for _, c := range cs.all {
		if c.peer != cs.self && c.out.buffered > c.replies {
			ids = append(ids, c.peer.Member)
		}
	}
	return ids
}
