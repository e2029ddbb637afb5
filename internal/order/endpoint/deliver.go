package endpoint

import (
	"math"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// advance makes all progress that the last input enabled. It collects the output of viewchange.Core,
// installs views, retries the frames that could not be admitted earlier, delivers messages, and
// sends frames that other members lack.
func (c *core) advance() {
	// Admitting a frame can advance a view change, and a new view can make queued frames admissible,
	// so repeat both until nothing moves.
	for {
		o := c.viewChange.Take()
		if o.Save != nil {
			c.output.Save = o.Save
		}
		if o.Publish {
			c.output.Publish = true
		}
		for i := range o.Installed {
			c.install(&o.Installed[i])
		}

		if progressed := c.offer(); !progressed {
			break
		}
	}

	c.deliver()
	c.dropStable()
	c.sendRepairs(c.viewChange.Repairs())
}

// less reports whether a is delivered before b within a view.
func less(a, b *message) bool {
	if a.timestamp != b.timestamp {
		return a.timestamp.Before(b.timestamp)
	}
	// The timestamps of one sender are distinct, so its ID breaks every tie.
	return a.from.Member < b.from.Member
}

// nextDeliverable returns the stream with the earliest undelivered frame, or nil if there is none.
// If cuts is not nil, frames of stream i with sequence numbers above cuts[i] are ignored.
func (c *core) nextDeliverable(cuts []uint64) (best *stream) {
	for i := range c.streams {
		s := &c.streams[i]
		m := s.next()
		if m == nil {
			continue
		}
		if cuts != nil && m.seq > cuts[i] {
			continue
		}

		if best == nil || less(m, best.next()) {
			best = s
		}
	}
	return best
}

// deliver delivers frames in order up to the barrier. A frame that has to wait for acknowledgements
// holds back all frames after it.
func (c *core) deliver() {
	if c.rank < 0 {
		return
	}

	upTo := c.viewChange.Barrier()
	safeUpTo := c.viewChange.Safe()
	for {
		s := c.nextDeliverable(nil)
		if s == nil {
			return
		}
		m := s.next()
		if upTo.Before(m.timestamp) {
			return // An earlier frame may still arrive.
		}

		safe := !safeUpTo.Before(m.timestamp)
		if m.class == fabric.ClassSafe {
			// The other members cannot deliver this frame until they see that it has arrived here, so
			// do not leave the row to the next heartbeat.
			if c.safePublished.Before(m.timestamp) {
				c.safePublished = upTo
				c.output.Publish = true
			}
			if !safe {
				return
			}
		}

		// With lookahead, the barrier can pass a local frame that no other member has seen. Delivery
		// tells the sender that the frame will survive it, so wait for a majority (invariant O4).
		isOwn := s == &c.streams[c.rank]
		if isOwn && !c.viewChange.AtMajority(m.seq) {
			return
		}

		// The sender of a turn must learn that it was granted, or it expels this member.
		if c.settings.Turns && !isOwn {
			c.publishTo(m.from.Member)
		}
		c.deliverNext(s, safe)
	}
}

// deliveredUpTo returns the timestamp up to which all frames of the view have been delivered. No
// frame at or before it will be delivered later, in any view. The result is zero while the local
// instance is not a member.
func (c *core) deliveredUpTo() fabric.Timestamp {
	if c.rank < 0 {
		return fabric.Timestamp{}
	}

	// The barrier may have passed a frame that is still waiting for acknowledgements.
	upTo := c.viewChange.Barrier()
	if s := c.nextDeliverable(nil); s != nil {
		if next := s.next().timestamp; !upTo.Before(next) {
			return TimestampBefore(next)
		}
	}
	return upTo
}

// TimestampBefore returns the latest timestamp that precedes s.
func TimestampBefore(s fabric.Timestamp) fabric.Timestamp {
	if s.Logical == 0 {
		return fabric.Timestamp{Time: s.Time - 1, Logical: math.MaxUint32}
	}
	return fabric.Timestamp{Time: s.Time, Logical: s.Logical - 1}
}

func (c *core) deliverNext(s *stream, safe bool) {
	m := s.next()
	s.delivered++

	c.output.Events = append(c.output.Events, Event{
		From:      m.from,
		Class:     m.class,
		Seq:       m.seq,
		Timestamp: m.timestamp,
		Body:      m.body,
		Safe:      safe,
		Relayed:   m.relayed,
		WaitedFor: m.waitsFor,
	})
}

// install ends the current view and starts the next. A member that continues into the new view
// first delivers all remaining frames of the old one.
func (c *core) install(in *viewchange.Installed) {
	if in.Stayed {
		// The cut takes the place of the barrier: all members that stay have these frames (invariant
		// O1). None is reported as safe, because an excluded member may lack it.
		for s := c.nextDeliverable(in.View.Cuts); s != nil; s = c.nextDeliverable(in.View.Cuts) {
			c.deliverNext(s, false)
		}
	}

	// A configuration change before the first view is not reported.
	isEvent := in.View.Number > 0 || c.viewID.Number > 0

	c.view = in.View
	c.viewID = in.View.ID()
	c.rank = -1
	if in.Member {
		c.rank, _ = c.rankOf(c.viewChange.Self())
	}

	c.streams = make([]stream, len(in.View.Members))
	for i := range c.streams {
		c.streams[i].repairedUpTo = make([]uint64, len(c.streams))
	}
	c.otherMembers = nil // Earlier Sends still refer to the old slice.
	for i, other := range in.View.Members {
		if i != c.rank && c.rank >= 0 {
			c.otherMembers = append(c.otherMembers, other.Member)
		}
	}

	// Keep the frames that arrived ahead of this view. The next offer admits them.
	c.reorder = slices.DeleteFunc(c.reorder, func(q reorderQueue) bool { return !c.expects(q.from, q.view) })

	if isEvent {
		c.output.Events = append(c.output.Events, Event{View: in})
	}
}

func (c *core) rankOf(m viewchange.Instance) (int, bool) {
	i := slices.Index(c.view.Members, m)
	return i, i >= 0
}

// dropStable discards delivered frames that all members have received.
func (c *core) dropStable() {
	if c.rank < 0 {
		return
	}

	for i := range c.streams {
		s := &c.streams[i]
		if s.delivered == 0 {
			continue
		}

		stable := c.viewChange.Stable(i)
		n := 0
		for n < s.delivered && s.messages[n].seq <= stable {
			s.bytes -= len(s.messages[n].body)
			n++
		}
		s.messages = slices.Delete(s.messages, 0, n)
		s.delivered -= n
	}
}

// sendRepairs sends frames that other members lack.
func (c *core) sendRepairs(repairs []viewchange.Repair) {
	for _, r := range repairs {
		// A repair is listed until the destination's row acknowledges it, and this runs after every
		// input, so remember what has been sent.
		to, _ := c.memberRank(r.To)
		sent := &c.streams[r.Origin].repairedUpTo[to]

		for k := range c.streams[r.Origin].messages {
			m := &c.streams[r.Origin].messages[k]
			lacked := r.First <= m.seq && m.seq <= r.Last
			if lacked && m.seq > *sent {
				c.emit([]fabric.MemberID{r.To}, m)
				*sent = m.seq
			}
		}
	}
}
