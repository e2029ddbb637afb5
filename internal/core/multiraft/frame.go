package multiraft

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/decode"
	"github.com/raftdv/dv/internal/core/wire"
)

// A frame consists of a header and any number of records. A frame without records is a heartbeat.
//
//	header  version (1 byte), lane (1), the sender's incarnation (8), the receiver's incarnation if
//	        the sender hears it or else zero (8), and the sender's lag in milliseconds (2); integers
//	        are little-endian
//	record  kind (1 byte), then as uvarints the group and the length of the payload, then the payload
//
// A record of an unknown kind is skipped.
const (
	frameVersion = 1
	headerLen    = 20

	kindMessage  = 1 // a raft message, see record.append
	kindStatus   = 2 // see status.append
	kindProposal = 3 // see attempt.appendHeader
	kindInquiry  = 4 // see inquiry.append
	kindReceipt  = 5 // see receipt.append

	kindExclusion = 6 // the term and the index of an entry, see removal.go
	kindStranded  = 7 // the serial number of a status, see stranded.go
	kindHost      = 8 // see hostReport.append; it belongs to no group
)

var errMalformed = errors.New("malformed frame: check that all hosts run the same version")

type header struct {
	lane        fabric.Lane
	incarnation uint64
	hears       uint64
	lag         time.Duration
}

// A Frame holds messages of any number of groups for one host. The caller owns Body.
type Frame struct {
	To   fabric.MemberID
	Lane fabric.Lane
	Body []byte
	// Ticket, unless it is zero, must be passed to Settled.
	Ticket uint64
}

// A backlog holds the records of one group that wait for room in a peer's append lane.
type backlog struct {
	group   *group
	records []record
}

// holdsCopyOf reports whether r is a large append whose entries wait in the backlog already. A leader
// that probes a follower repeats its append at every heartbeat, however long the link takes to carry it.
func (b *backlog) holdsCopyOf(r record) bool {
	m := r.message
	if m == nil || r.size() < frameTarget {
		return false
	}

	return slices.ContainsFunc(b.records, func(waiting record) bool {
		w := waiting.message
		sameStart := w.GetTerm() == m.GetTerm() && w.GetIndex() == m.GetIndex()
		return sameStart && len(w.GetEntries()) >= len(m.Entries)
	})
}

// A record is a raft message, a forwarded proposal or an inquiry. One of its fields is set.
type record struct {
	message *raftpb.Message
	attempt *attempt
	inquiry *inquiry
}

// A sentFrame is a frame in the append lane that has not been settled.
type sentFrame struct {
	ticket uint64
	size   int
	groups []*group
}

// appendRecord appends a record whose payload consists of the given parts.
func appendRecord(b []byte, kind byte, id ID, parts ...[]byte) []byte {
	size := 0
	for _, part := range parts {
		size += len(part)
	}

	b = append(b, kind)
	b = appendUvarints(b, uint64(id), uint64(size))
	for _, part := range parts {
		b = append(b, part...)
	}
	return b
}

// append appends the record. The payload of a message is the length of its prefix (2 bytes), followed
// by the prefix and the body as package wire encodes them.
func (r record) append(b []byte, id ID) []byte {
	if r.attempt != nil {
		// The data may be large, so it is copied only once.
		var room [4 * binary.MaxVarintLen64]byte
		return appendRecord(b, kindProposal, id, r.attempt.appendHeader(room[:0]), r.attempt.data)
	}
	if r.inquiry != nil {
		return appendRecord(b, kindInquiry, id, r.inquiry.append(nil))
	}

	b = append(b, kindMessage)
	b = binary.AppendUvarint(b, uint64(id))

	// The message is encoded in place, so the lengths are filled in afterwards.
	b = append(b, 0, 0, 0, 0) // the length of the payload
	start := len(b)
	b = append(b, 0, 0) // the length of the prefix
	b = wire.AppendPrefix(b, r.message)
	binary.LittleEndian.PutUint16(b[start:], uint16(len(b)-start-2))
	b = wire.AppendBody(b, r.message)

	// The length of the payload is a uvarint that is padded to 4 bytes.
	n := len(b) - start
	b[start-4] = byte(n) | 0x80
	b[start-3] = byte(n>>7) | 0x80
	b[start-2] = byte(n>>14) | 0x80
	b[start-1] = byte(n >> 21)
	return b
}

// size returns an upper bound for the encoded size of the record.
func (r record) size() int {
	const (
		perRecord = 128
		perEntry  = 32
	)
	if r.attempt != nil {
		return perRecord + len(r.attempt.data)
	}

	entries := r.message.GetEntries()
	return perRecord + perEntry*len(entries) + dataSize(entries)
}

// route queues a record for a peer, or drops it if the peer is unreachable.
func (c *Core) route(g *group, to fabric.MemberID, r record) {
	p := c.peer(to)
	if p == nil || !p.reachable {
		return
	}

	// Heartbeats, votes and responses must not wait behind entries.
	if r.message != nil && r.message.GetType() != raftpb.MsgApp {
		p.control = r.append(c.controlFrame(p, r.size()), g.id)
		return
	}

	b := p.backlogs[g]
	if b == nil {
		b = &backlog{group: g}
		p.backlogs[g] = b
		p.turns = append(p.turns, b)
	}

	if b.holdsCopyOf(r) {
		return
	}
	if len(b.records) < maxBacklog {
		b.records = append(b.records, r)
	} else {
		// The record is dropped, and a leader goes back to probing the follower.
		g.node.ReportUnreachable(uint64(to))
	}
}

// sendRecord queues a record for a peer's control lane.
func (c *Core) sendRecord(p *peer, kind byte, id ID, payload []byte) {
	p.control = appendRecord(c.controlFrame(p, len(payload)), kind, id, payload)
}

// controlFrame returns the peer's open control frame, with room for a record of the given size.
func (c *Core) controlFrame(p *peer, size int) []byte {
	c.stats.MessagesSent++
	if p.control != nil && len(p.control)+size > frameTarget {
		c.closeControl(p)
	}
	if p.control == nil {
		p.control = make([]byte, headerLen, 256)
	}
	return p.control
}

// closeControl emits the peer's open control frame, or a heartbeat if there is none.
func (c *Core) closeControl(p *peer) {
	if p.control == nil {
		p.control = make([]byte, headerLen)
	}

	c.emit(p, fabric.LaneControl, p.control, 0)
	p.control = nil
	p.beatDue = false
}

// emit fills in the header of a frame and queues it for Frames.
func (c *Core) emit(p *peer, lane fabric.Lane, b []byte, ticket uint64) {
	b[0] = frameVersion
	b[1] = byte(lane)
	binary.LittleEndian.PutUint64(b[2:], c.cfg.Incarnation)
	// A stalled host claims to hear nobody, so that its peers treat it as failed.
	if p.heard() && !c.stalled {
		binary.LittleEndian.PutUint64(b[10:], p.incarnation)
	}
	binary.LittleEndian.PutUint16(b[18:], uint16(min(c.lag().Milliseconds(), math.MaxUint16)))

	c.frames = append(c.frames, Frame{To: p.id, Lane: lane, Body: b, Ticket: ticket})
	c.stats.FramesSent++
	c.stats.BytesSent += uint64(len(b))
}

// appendFrame builds one frame for the append lane. The groups contribute one record each in turn.
func (c *Core) appendFrame(p *peer) {
	// The first turn of each group gives an estimate of the size.
	size := headerLen
	for i, q := range p.turns {
		next := q.records[0].size()
		if i > 0 && size+next > frameTarget {
			break
		}
		size += next
	}
	b := make([]byte, headerLen, size)

	sent := sentFrame{ticket: c.nextSerial()}
	for len(p.turns) > 0 {
		// The first record is taken whatever its size.
		q := p.turns[0]
		if len(b) > headerLen && len(b)+q.records[0].size() > frameTarget {
			break
		}

		b = q.records[0].append(b, q.group.id)
		sent.groups = append(sent.groups, q.group)
		c.stats.MessagesSent++

		// Clear the slots, so that the arrays do not keep the entries alive.
		q.records[0] = record{}
		q.records = q.records[1:]
		p.turns[0] = nil
		p.turns = p.turns[1:]

		if len(q.records) > 0 {
			p.turns = append(p.turns, q)
		} else {
			delete(p.backlogs, q.group)
		}
	}

	sent.size = len(b)
	p.inFlight = append(p.inFlight, sent)
	p.unacked += sent.size
	c.emit(p, fabric.LaneAppend, b, sent.ticket)
}

// Frames returns the frames to send now. The slice is valid until the next call of any method.
func (c *Core) Frames(now time.Duration) []Frame {
	c.now = now
	for _, p := range c.peers {
		if p.control != nil || p.beatDue {
			c.closeControl(p)
		}
		for len(p.turns) > 0 && p.unacked < peerWindow {
			c.appendFrame(p)
		}
	}

	frames := c.frames
	c.frames = nil
	return frames
}

// Settled reports whether the frame with the given ticket was acknowledged. A frame that the
// network refused counts as not acknowledged.
func (c *Core) Settled(now time.Duration, to fabric.MemberID, ticket uint64, acked bool) {
	c.now = now
	p := c.peer(to)
	if p == nil {
		return
	}
	i := slices.IndexFunc(p.inFlight, func(f sentFrame) bool { return f.ticket == ticket })
	if i < 0 {
		return
	}

	f := p.inFlight[i]
	p.inFlight = slices.Delete(p.inFlight, i, i+1)
	p.unacked -= f.size
	if acked {
		return
	}

	c.stats.FramesLost++
	for _, g := range f.groups {
		if !g.removed {
			g.node.ReportUnreachable(uint64(to)) // The leader is awake, and probes at its next tick.
		}
	}
}

// Receive processes a frame from a peer. It returns an error if the frame is malformed, or if it
// holds a message that raft never sends. The other records of such a frame may have taken effect.
func (c *Core) Receive(now time.Duration, from fabric.MemberID, body []byte) error {
	c.now = now
	if len(body) < headerLen || body[0] != frameVersion {
		return errMalformed
	}
	h := header{
		lane:        fabric.Lane(body[1]),
		incarnation: binary.LittleEndian.Uint64(body[2:]),
		hears:       binary.LittleEndian.Uint64(body[10:]),
		lag:         time.Duration(binary.LittleEndian.Uint16(body[18:])) * time.Millisecond,
	}

	p := c.peer(from)
	if p == nil || h.incarnation < p.incarnation {
		return nil
	}
	c.heardFrom(p, h)

	var first error
	r := decode.NewReader(body[headerLen:])
	for r.Len() > 0 {
		kind := r.Bytes(1)
		id := ID(r.Uvarint())
		payload := r.Bytes(r.Uvarint())
		if r.Failed() {
			return errMalformed
		}

		if kind[0] == kindHost {
			first = cmp.Or(first, c.receiveHostReport(p, payload))
			continue
		}

		g := c.byID[id]
		if g == nil || g.lastIndex == 0 || g.isRemoved() || !g.hasMember(p.id) {
			c.correctSender(p, id, g, kind[0], payload)
		}
		if g == nil {
			continue
		}

		// A bad record of one group must not cost the other groups theirs.
		err := c.receiveRecord(g, p, kind[0], payload)
		if err != nil && first == nil {
			first = fmt.Errorf("group %d: %w", id, err)
		}
	}
	return first
}

// correctSender answers a record whose sender is mistaken about the group, because this host has no log
// of it, or because one of the two hosts has left it. g is nil if this host has no replica.
func (c *Core) correctSender(p *peer, id ID, g *group, kind byte, payload []byte) {
	// An answer gets no answer, or two hosts would exchange them forever.
	var s status
	switch kind {
	case kindMessage, kindProposal, kindInquiry:
		if g == nil || g.lastIndex == 0 || g.isRemoved() {
			c.disclaim(p, id)
		}
	case kindStatus:
		s, _ = parseStatus(payload)
		if s.lastIndex == 0 {
			return
		}
	default:
		return
	}

	if g != nil {
		c.exclude(g, p)
		return
	}

	c.noteUnknown(id, p.id)
	if s.stranded != 0 {
		c.acknowledgeStranded(p, id, s)
	}
}

func (c *Core) receiveRecord(g *group, p *peer, kind byte, payload []byte) error {
	c.touch(g)
	switch kind {
	case kindMessage:
		if len(payload) < 2 || int(binary.LittleEndian.Uint16(payload)) > len(payload)-2 {
			return errMalformed
		}
		end := 2 + int(binary.LittleEndian.Uint16(payload))
		m, err := c.decoder.Decode(&fabric.Frame{Prefix: payload[2:end], Body: payload[end:]})
		if err != nil {
			return err
		}

		if m.GetType() == raftpb.MsgSnap {
			return errMalformed // Snapshots must pass the checks of ReceiveSnapshot.
		}
		c.guard(g, func() { err = c.step(g, p.id, m) })
		return err

	case kindStatus:
		s, ok := parseStatus(payload)
		if !ok {
			return errMalformed
		}
		if err := c.checkStatusTerms(g, &s); err != nil {
			return err
		}
		c.guard(g, func() { c.receiveStatus(g, p.id, s) })

	case kindProposal:
		a, ok := parseAttempt(payload)
		if !ok {
			return errMalformed
		}
		var err error
		c.guard(g, func() { err = c.accept(g, p.id, p.incarnation, &a) })
		return err

	case kindInquiry:
		r := decode.NewReader(payload)
		q := readInquiry(&r)
		if r.Failed() {
			return errMalformed
		}
		c.receiveInquiry(g, p, q)

	case kindReceipt:
		r := decode.NewReader(payload)
		rc := readReceipt(&r)
		if r.Failed() {
			return errMalformed
		}
		c.receiveReceipt(g, p, rc)

	case kindExclusion:
		r := decode.NewReader(payload)
		at := position{term: r.Uvarint(), index: r.Uvarint()}
		if r.Failed() {
			return errMalformed
		}
		c.receiveExclusion(g, p.id, at)

	case kindStranded:
		r := decode.NewReader(payload)
		serial := r.Uvarint()
		if r.Failed() || serial == 0 {
			return errMalformed
		}
		g.receiveStranded(p.id, serial)
	}
	return nil
}

func appendUvarints(b []byte, values ...uint64) []byte {
	for _, v := range values {
		b = binary.AppendUvarint(b, v)
	}
	return b
}
