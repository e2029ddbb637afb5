package sim

import (
	"cmp"
	"math"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
)

// Send implements [fabric.Port].
func (p *Port) Send(batch []fabric.Outgoing) error {
	var r fabric.Refusals
	caps := p.Capabilities()
	r.Check(batch, &caps, p.dead)

	for i := range batch {
		if r.Skip(i) {
			continue
		}

		o := &batch[i]
		body := p.n.copyBytes(o.Body)
		again := false // an earlier destination accepted this frame
		for k, to := range o.To {
			prefix := port.Prefix(o, k)
			if err := p.sendTo(to, o, prefix, body); err != nil {
				r.Add(i, o, to, err)
				continue
			}
			if p.n.hasMedium() {
				p.accept(p.out[p.n.rank[to]], uint8(o.Lane), len(body), len(prefix), again)
				again = true
			}
		}
	}

	// Transmit only now, so that without a Medium the frames for one lane travel as one packet.
	p.n.queueSend(p)
	for _, t := range p.touched {
		if !p.n.hasMedium() {
			p.n.transmit(t.l, t.lane, t.first, t.l.lanes[t.lane].next)
		}
		p.n.arm(t.l, t.lane, p.n.now+p.n.firstRTO(t.l))
	}
	p.touched = p.touched[:0]
	return r.Err()
}

// heldFactor limits a lane's memory to this multiple of QueueBytes. That memory holds
// unacknowledged frames, undelivered frames, and lost frames that the receiver has not been told
// about yet.
const heldFactor = 4

func (p *Port) sendTo(to fabric.MemberID, o *fabric.Outgoing, prefix, body []byte) error {
	rank, ok := p.n.rank[to]
	if !ok || rank == p.rank {
		return fabric.ErrUnknownPeer
	}
	l := p.out[rank]
	if l == nil || !l.up {
		return fabric.ErrLinkDown
	}

	ln := &l.lanes[o.Lane]
	weight := len(body) + len(prefix) + frameOverhead
	s := &p.stats(rank).Lane[o.Lane]
	if limit := p.n.cfg.QueueBytes; ln.bytes+weight > limit || ln.held+weight > heldFactor*limit {
		s.NoCredit++
		return fabric.ErrNoCredit
	}

	p.touch(l, int(o.Lane))
	r := ln.push()
	*r = record{
		body:      body,
		prefix:    p.n.copyBytes(prefix),
		stream:    o.Stream,
		ticket:    o.Ticket,
		timestamp: o.Timestamp,
		weight:    int32(weight),
		kind:      cmp.Or(o.Kind, fabric.KindData),
		class:     o.Class,
		at:        p.n.now,
	}

	ln.bytes += weight
	ln.held += weight
	ln.queued++
	s.Sent++
	return nil
}

// touch records the first frame that the current Send adds to a lane.
func (p *Port) touch(l *link, lane int) {
	for i := range p.touched {
		if t := &p.touched[i]; t.l == l && t.lane == lane {
			return
		}
	}
	p.touched = append(p.touched, touch{l: l, lane: lane, first: l.lanes[lane].next})
}

// arenaSize is the size of the blocks into which payloads are copied. Payloads of at least a
// quarter block are allocated separately.
const arenaSize = 64 << 10

// copyBytes copies a caller's buffer, which the caller may reuse as soon as Send or Publish returns
// (rule D1).
func (n *Network) copyBytes(b []byte) []byte {
	if len(b) == 0 {
		return nil
	}
	if len(b) >= arenaSize/4 {
		return append(make([]byte, 0, len(b)), b...)
	}

	if cap(n.arena)-len(n.arena) < len(b) {
		n.arena = make([]byte, 0, arenaSize)
	}
	at := len(n.arena)
	n.arena = append(n.arena, b...)

	// Limit the capacity, so that an append by the receiver cannot overwrite the next payload.
	return n.arena[at:len(n.arena):len(n.arena)]
}

// transmit sends frames first through end-1 as one packet, or individually if there is a Medium.
func (n *Network) transmit(l *link, lane int, first, end uint64) {
	if n.hasMedium() {
		n.queueRetransmit(l, lane, first, end)
		return
	}

	ln := &l.lanes[lane]
	weight := 0
	for seq := first; seq < end; seq++ {
		r := ln.at(seq)
		r.sentAt = n.now
		weight += int(r.weight)
	}

	ev := event{kind: evFrames, link: l, lane: uint8(lane), lo: first, hi: end, floor: ln.floor}
	n.packet(l, ev)
	s := l.from.stats(l.to.rank)
	s.BytesSent += uint64(weight)
	s.DatagramsSent++
}

// packet sends ev over a link now, subject to the link's faults.
func (n *Network) packet(l *link, ev event) { n.launch(l, ev, n.now, 1) }

// launch sends ev at the given time as the given number of packets. If any of them is duplicated
// or corrupted, so is the whole event.
func (n *Network) launch(l *link, ev event, at int64, packets int) {
	f := l.faults
	l.from.wire += n.weight(&ev)
	if n.isCut(l.from, l.to) {
		return
	}

	// The order of the random draws is part of what a seed reproduces.
	if n.drawLoss(l, &ev, packets) {
		return
	}
	if n.drawFault(f.Duplicate, packets) {
		*n.q.push(n.arrival(l, &ev, at)) = ev
	}
	if n.drawFault(f.Corrupt, packets) {
		ev.corrupt = true
	}
	*n.q.push(n.arrival(l, &ev, at)) = ev
}

// drawLoss decides at random whether an event of the given number of packets fails to arrive. The
// receiver keeps the packets of a frame, so a retransmission has to bring only the missing ones. A large
// frame would otherwise never cross a lossy link.
func (n *Network) drawLoss(l *link, ev *event, packets int) bool {
	if ev.kind != evFrames || packets == 1 || l.faults.Loss == 0 {
		return n.drawFault(l.faults.Loss, packets)
	}

	// A frame that is complete still needs one packet to cause another ack.
	r := l.lanes[ev.lane].at(ev.lo)
	r.packets = min(r.packets, int32(packets-1))

	for range packets - int(r.packets) {
		if !n.drawFault(l.faults.Loss, 1) {
			r.packets++
		}
	}
	return int(r.packets) < packets
}

// drawFault decides at random whether a fault hits any of the packets, given its probability for
// each. A fault that is turned off uses no random number.
func (n *Network) drawFault(each float64, packets int) bool {
	return each > 0 && n.rng.Float64() < anyOf(each, packets)
}

// weight returns the size of an event on the wire, in bytes.
func (n *Network) weight(ev *event) (bytes uint64) {
	switch ev.kind {
	case evFrames:
		for seq := ev.lo; seq < ev.hi; seq++ {
			bytes += uint64(ev.link.lanes[ev.lane].at(seq).weight)
		}
	case evRow:
		bytes = uint64(len(ev.row.Sections)) + frameOverhead
	}
	return max(bytes, frameOverhead)
}

// arrival returns a random arrival time for an event that leaves at the given time.
func (n *Network) arrival(l *link, ev *event, at int64) int64 {
	at += n.drawDelay(l.faults)
	if !n.cfg.Medium.InOrder {
		return at
	}

	last := &l.last[fabric.Lanes]
	if ev.kind == evFrames {
		last = &l.last[ev.lane]
	}
	*last = max(*last, at)
	return *last
}

func (n *Network) drawDelay(f *Faults) int64 {
	d := int64(f.Delay)
	if f.Jitter > 0 {
		d += int64(n.rng.ExpFloat64() * float64(f.Jitter))
	}
	if n.drawFault(f.Reorder, 1) {
		d += int64(f.ReorderBy)
	}
	return d
}

// arm schedules the timer of a lane unless it is already scheduled.
func (n *Network) arm(l *link, lane int, at int64) {
	ln := &l.lanes[lane]
	if ln.timing {
		return
	}

	ln.timing = true
	ev := n.schedule(min(at, ln.expiryTime(n.cfg.TicketTimeout)), evTimer)
	ev.link = l
	ev.lane = uint8(lane)
}

// expiryTime returns the earliest time at which the oldest unacknowledged frame may time out.
func (l *lane) expiryTime(timeout time.Duration) int64 {
	if l.floor == l.next {
		return math.MaxInt64
	}
	return fabric.ExpiryTime(l.at(l.floor).at, l.progressAt, timeout)
}

// maxBackoff is the number of times that the retransmission timeout doubles.
const maxBackoff = 4

func (n *Network) firstRTO(l *link) int64 {
	return int64(n.cfg.RetransmitAfter + l.faults.RetransmitLater)
}

func (n *Network) rto(l *link, backoff uint8) int64 {
	return min(n.firstRTO(l)<<min(backoff, maxBackoff), int64(n.cfg.TicketTimeout))
}

// timer expires old frames and retransmits unacked ones.
func (n *Network) timer(l *link, lane uint8) {
	ln := &l.lanes[lane]
	ln.timing = false
	if !l.up {
		return // markUp rearms the timer
	}

	lost := false
	before := fabric.ExpiryCutoff(n.now, ln.progressAt, n.cfg.TicketTimeout)
	for ; ln.floor < ln.next; ln.floor++ {
		r := ln.at(ln.floor)
		if r.resolved {
			continue
		}
		if r.at > before {
			break // The remaining frames are no older than this one.
		}
		l.resolve(int(lane), r, errTimedOut)
		lost = true
	}
	ln.trim()

	n.retransmit(l, int(lane), n.now-n.rto(l, ln.backoff), lost)
	if ln.awaitsAck() {
		n.arm(l, int(lane), n.now+n.rto(l, ln.backoff))
	}

	// The handler may call Send, so call it only once the lane is consistent.
	l.flush()
}

var errTimedOut = fabric.Lost(fabric.ErrTimeout)

// retransmit resends the unacked frames that were last sent at or before the given time. If there
// are none, it tells the receiver about expired frames.
func (n *Network) retransmit(l *link, lane int, before int64, lost bool) {
	ln := &l.lanes[lane]
	s := l.from.stats(l.to.rank)
	again := false

	// Each run of consecutive frames counts as one retransmission.
	for seq := ln.floor; seq < ln.next; {
		first := seq
		for seq < ln.next && ln.at(seq).needed(before) {
			ln.at(seq).retransmitted = true
			seq++
		}
		if seq > first {
			again = true
			s.Retransmissions++
			n.transmit(l, lane, first, seq)
			continue
		}
		seq++
	}

	// Every packet carries the floor, which tells the receiver not to wait for expired frames. If no
	// frame is sent, an empty packet has to do that.
	floorUnconfirmed := ln.floor == ln.next && ln.peerNext < ln.floor
	if !again && (lost || floorUnconfirmed) {
		again = true
		n.transmit(l, lane, ln.next, ln.next)
	}

	if again && ln.backoff < maxBackoff {
		ln.backoff++
	}
}

// ack processes an acknowledgment.
func (n *Network) ack(l *link, ev *event) {
	ln := &l.lanes[ev.lane]
	if ev.corrupt {
		l.from.stats(l.to.rank).Refused++
		return
	}
	l.from.stats(l.to.rank).DatagramsReceived++

	for seq := ln.floor; seq < min(ev.floor, ln.next); seq++ {
		n.acked(l, ln, ev.lane, seq)
	}

	// These frames have arrived, but an earlier one may be missing, in which case they could not be
	// delivered if the sender died now. Stop retransmitting them, but do not report them as
	// acknowledged yet.
	for seq := max(ev.lo, ln.floor); seq < min(ev.hi, ln.next); seq++ {
		ln.at(seq).received = true
	}

	for ln.floor < ln.next && ln.at(ln.floor).resolved {
		ln.floor++
	}

	if ev.floor > ln.peerNext {
		ln.peerNext = ev.floor
		ln.backoff = 0
	}
	ln.trim()

	if ev.room {
		// The receiver dropped frames and has room again. Do not wait for the timer.
		ln.backoff = 0
		n.retransmit(l, int(ev.lane), n.now-1, false)
	}
	if ln.awaitsAck() {
		n.arm(l, int(ev.lane), n.now+n.rto(l, ln.backoff))
	}
	l.flush()
}

// needed reports whether the frame is unacknowledged and was last sent at or before the given time.
func (r *record) needed(before int64) bool { return !r.resolved && !r.received && r.sentAt <= before }

func (n *Network) acked(l *link, ln *lane, lane uint8, seq uint64) {
	r := ln.at(seq)
	if r.resolved || !r.arrived {
		return
	}

	ln.progressAt = n.now

	// The ack of a retransmitted frame may be for any of its copies, so it is no sample of the round
	// trip (Karn's algorithm).
	if !r.retransmitted {
		sample := n.now - r.sentAt
		if ln.rtt == 0 {
			ln.rtt = sample
		}
		ln.rtt += (sample - ln.rtt) / 8
	}
	l.resolve(int(lane), r, nil)
}
