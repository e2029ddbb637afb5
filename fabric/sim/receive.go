package sim

import (
	"github.com/raftdv/dv/fabric"
)

// accepts reports whether a packet on l comes from the peer's current incarnation, as opposed to
// one from before a restart. It also activates the link if it is new.
func (n *Network) accepts(l *link) bool {
	p := l.to
	back := l.back
	if p.out[l.from.rank] != back {
		if p.known[l.from.rank] != back {
			p.stats(l.from.rank).Refused++
			return false
		}
		n.adopt(back)
	}

	// A packet can overtake the evUp of a new link. Tell the handler about the link first.
	if !back.wasUp && n.reachable(back) {
		n.markUp(back)
	}
	return true
}

// frames receives a packet of frames.
func (n *Network) frames(l *link, ev *event) {
	if !n.accepts(l) {
		return
	}

	s := l.to.stats(l.from.rank)
	if ev.corrupt {
		n.corrupted(l, ev)
		s.Refused++
		return
	}
	s.DatagramsReceived++

	ln := &l.lanes[ev.lane]
	ln.floorIn = max(ln.floorIn, ev.floor)
	end := n.store(l, ln, ev.lo, ev.hi)
	ln.advance()

	n.drain(l)
	n.sendAck(l, ev.lane, ev.lo, end, false)
}

// store buffers frames lo through hi-1 at the receiver. It returns the sequence number of the first
// frame that did not fit, or hi if all did.
func (n *Network) store(l *link, ln *lane, lo, hi uint64) uint64 {
	s := l.to.stats(l.from.rank)

	// Frames below missing are duplicates, or have been given up as lost.
	for seq := max(lo, ln.missing); seq < hi; seq++ {
		r := ln.at(seq)
		if r.arrived {
			continue
		}

		// Always accept the frame that blocks delivery of the others. The buffer may therefore
		// exceed QueueBytes by one frame.
		hole := seq == ln.missing && ln.expected == ln.missing
		if ln.in+int(r.weight) > n.cfg.QueueBytes && !hole {
			ln.refused = true
			return seq
		}

		r.arrived = true
		ln.in += int(r.weight)
		s.BytesReceived += uint64(r.weight)
	}
	return hi
}

// advance moves l.missing past the frames that have arrived or expired.
func (l *lane) advance() {
	for l.missing < l.next && (l.at(l.missing).arrived || l.missing < l.floorIn) {
		l.missing++
	}
}

func (n *Network) sendAck(l *link, lane uint8, lo, hi uint64, room bool) {
	l.to.stats(l.from.rank).DatagramsSent++
	if n.hasMedium() {
		n.queueAck(l, lane, lo, hi, room)
		return
	}
	n.packet(l.back, event{kind: evAck, link: l, lane: lane, lo: lo, hi: hi, floor: l.lanes[lane].missing, room: room})
}

// maxBatch limits the frames per Deliver call, and thus the delay for frames of a higher priority.
const maxBatch = 64

// drain passes the buffered row and then the buffered frames to the receiver's handler, taking the
// lanes in order of priority. Handler calls for one peer are never nested.
func (n *Network) drain(l *link) {
	p := l.to
	if l.inside || p.dead || p.paused {
		return
	}
	if p.out[l.from.rank] != l.back {
		return // The receiver uses the link to another incarnation of the sender.
	}

	// Each handler call can stall or kill the member, or make it busy.
	l.inside = true
	for p.stalls == 0 && !p.dead && n.now >= l.busyUntil {
		delivered := n.deliver(l)
		if !delivered {
			break
		}
	}
	l.inside = false

	if l.busyUntil > n.now && !l.draining {
		l.draining = true
		n.schedule(l.busyUntil, evDrain).link = l
	}
}

// deliver makes at most one handler call and reports whether it did.
func (n *Network) deliver(l *link) bool {
	// The host has already spent its time on this work, so nothing overtakes it.
	if l.work.frames > 0 {
		return n.deliverProcessed(l)
	}

	if l.rowIn != nil {
		return n.deliverRow(l)
	}
	for i := range l.lanes {
		if ln := &l.lanes[i]; ln.expected < ln.missing {
			return n.deliverLane(l, ln, i, maxBatch)
		}
	}
	return false
}

func (n *Network) deliverRow(l *link) bool {
	wait := n.charge(l, hostWork{frames: 1, row: true})
	if wait {
		return false
	}

	row := l.rowIn
	l.rowIn = nil
	l.to.h.Row(l.from.m.id, *row)
	return true
}

// deliverLane reports the next range of lost frames to the handler or, if there is none, delivers
// up to limit frames.
func (n *Network) deliverLane(l *link, ln *lane, i, limit int) bool {
	s := &l.to.stats(l.from.rank).Lane[i]
	gap := n.nextGap(l, ln, fabric.Lane(i))
	if gap.Count > 0 {
		s.Gaps += gap.Count
		ln.trim()
		n.mix(gap.First<<8 | uint64(i))
		n.mix(gap.Count)
		l.to.h.Gap(l.from.m.id, gap)
		return true
	}

	wait := n.charge(l, hostWork{frames: ln.deliverable(limit), lane: i})
	if wait {
		return false
	}

	l.frames = l.frames[:0]
	n.wire = n.wire[:0]
	for len(l.frames) < limit && ln.expected < ln.missing {
		r := ln.at(ln.expected)
		if !r.deliverable() {
			break
		}
		l.frames = append(l.frames, n.frame(l, r, fabric.Lane(i), ln.expected))
		ln.in -= int(r.weight)
		ln.expected++
	}

	s.Delivered += uint64(len(l.frames))
	n.mixDelivered(l.frames)
	l.busyUntil = n.now + int64(l.faults.Handling)*int64(len(l.frames))
	l.to.h.Deliver(l.from.m.id, l.frames)

	ln.trim()
	n.reopenWindow(l, ln, i)
	return true
}

// deliverable returns the number of frames before the next gap, up to limit.
func (l *lane) deliverable(limit int) (count int) {
	for seq := l.expected; count < limit && seq < l.missing; seq++ {
		if !l.at(seq).deliverable() {
			break
		}
		count++
	}
	return count
}

// reopenWindow asks the sender to retransmit the frames that were dropped while the buffer was
// full.
func (n *Network) reopenWindow(l *link, ln *lane, i int) {
	if ln.refused && ln.in < n.cfg.QueueBytes/2 {
		ln.refused = false
		n.sendAck(l, uint8(i), ln.missing, ln.missing, true)
	}
}

// nextGap consumes and returns the range of lost frames at the head of a lane's receive queue. Its
// Count is 0 if the next frame has arrived.
func (n *Network) nextGap(l *link, ln *lane, lane fabric.Lane) fabric.Gap {
	gap := fabric.Gap{Lane: lane, First: ln.expected}
	if r := ln.at(ln.expected); r.arrived && r.kind == fabric.KindVoid {
		// A void frame only stands in for a lost one.
		gap.Count = 1
		ln.in -= int(r.weight)
		ln.expected++
		return gap
	}

	for ln.expected < ln.missing && !ln.at(ln.expected).arrived {
		gap.Count++
		ln.expected++
	}
	return gap
}

// frame builds the frame for the handler. With Config.Wire, it passes the frame through the codec.
func (n *Network) frame(l *link, r *record, lane fabric.Lane, seq uint64) fabric.Frame {
	f := fabric.Frame{
		Header: fabric.Header{
			Kind:      r.kind,
			Class:     r.class,
			Lane:      lane,
			BodyLen:   uint32(len(r.body)),
			Link:      seq,
			Stream:    r.stream,
			Timestamp: r.timestamp,
		},
		Prefix: r.prefix,
		Body:   r.body,
	}
	if !r.timestamp.IsZero() {
		f.Has |= fabric.HasTimestamp
	}
	if len(r.prefix) > 0 {
		f.Has |= fabric.HasPrefix
	}

	if n.cfg.Wire {
		return n.overWire(&f)
	}
	return f
}
