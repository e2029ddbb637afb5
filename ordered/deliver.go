package ordered

import (
	"math"
	"slices"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// advance makes all progress that the last input enabled. It collects the output of barrier.Core,
// installs views, retries the frames that could not be admitted earlier, delivers messages, and
// sends frames that other members lack.
func (c *core) advance() {
	for {
		o := c.barrier.Take()
		if o.Save != nil {
			c.output.Save = o.Save
		}
		c.output.Publish = c.output.Publish || o.Publish
		for i := range o.Installed {
			c.install(&o.Installed[i])
		}
		if !c.offer() {
			break
		}
	}
	c.deliver()
	c.dropStable()
	c.sendRepairs()
}

// less reports whether a is delivered before b within a view.
func less(a, b *message) bool {
	if a.timestamp != b.timestamp {
		return a.timestamp.Before(b.timestamp)
	}
	return a.from.Member < b.from.Member
}

// nextDeliverable returns the stream with the earliest undelivered frame, or nil if there is none.
// If cuts is not nil, frames of stream i with sequence numbers above cuts[i] are ignored.
func (c *core) nextDeliverable(cuts []uint64) (best *stream) {
	for i := range c.streams {
		s := &c.streams[i]
		if s.delivered == len(s.messages) || cuts != nil && s.messages[s.delivered].seq > cuts[i] {
			continue
		}
		if best == nil || less(&s.messages[s.delivered], &best.messages[best.delivered]) {
			best = s
		}
	}
	return best
}

// deliver delivers frames up to the barrier, the timestamp up to which the order is final. It stops
// at a frame of class safe until all members have received it. It also stops at a frame sent by the
// local member until a majority has received it, because the barrier can pass a frame that no other
// member has seen.
func (c *core) deliver() {
	if c.rank < 0 {
		return
	}
	upTo, safe := c.barrier.Barrier(), c.barrier.Safe()
	for {
		s := c.nextDeliverable(nil)
		if s == nil {
			return
		}
		m := &s.messages[s.delivered]
		if upTo.Before(m.timestamp) {
			return
		}
		if m.class == fabric.ClassSafe && c.safePublished.Before(m.timestamp) {
			// Publish this member's state now, because the other members cannot deliver this frame
			// until they see that it has arrived here.
			c.safePublished, c.output.Publish = upTo, true
		}
		if m.class == fabric.ClassSafe && safe.Before(m.timestamp) || s == &c.streams[c.rank] && !c.barrier.AtMajority(m.seq) {
			return
		}
		c.deliverNext(s, !safe.Before(m.timestamp))
	}
}

// deliveredUpTo returns the timestamp up to which all frames of the view have been delivered. No
// frame at or before it will be delivered later, in any view. The result is zero while the local
// instance is not a member.
func (c *core) deliveredUpTo() fabric.Timestamp {
	if c.rank < 0 {
		return fabric.Timestamp{}
	}
	upTo := c.barrier.Barrier()
	if s := c.nextDeliverable(nil); s != nil {
		if next := s.messages[s.delivered].timestamp; !upTo.Before(next) {
			return timestampBefore(next)
		}
	}
	return upTo
}

// timestampBefore returns the latest timestamp that precedes s.
func timestampBefore(s fabric.Timestamp) fabric.Timestamp {
	if s.Logical == 0 {
		return fabric.Timestamp{Time: s.Time - 1, Logical: math.MaxUint32}
	}
	return fabric.Timestamp{Time: s.Time, Logical: s.Logical - 1}
}

func (c *core) deliverNext(s *stream, safe bool) {
	m := &s.messages[s.delivered]
	s.delivered++
	c.output.Events = append(c.output.Events, Event{From: m.from, Class: m.class, Seq: m.seq, Timestamp: m.timestamp, Body: m.body, Safe: safe, Relayed: m.relayed, WaitedFor: m.waitsFor})
}

// install ends the current view and starts the next. A member that continues into the new view
// first delivers all remaining frames of the old one.
func (c *core) install(in *barrier.Installed) {
	if in.Stayed {
		for s := c.nextDeliverable(in.View.Cuts); s != nil; s = c.nextDeliverable(in.View.Cuts) {
			c.deliverNext(s, false)
		}
	}
	isEvent := in.View.Number > 0 || c.viewID.Number > 0
	c.view, c.viewID, c.rank = in.View, in.View.ID(), -1
	if in.Member {
		c.rank, _ = c.rankOf(c.barrier.Self())
	}
	c.streams = make([]stream, len(in.View.Members))
	c.repairedUpTo = make([]uint64, len(c.streams)*len(c.streams))
	c.otherMembers = nil
	for i, other := range in.View.Members {
		if i != c.rank && c.rank >= 0 {
			c.otherMembers = append(c.otherMembers, other.Member)
		}
	}
	c.reorder = slices.DeleteFunc(c.reorder, func(q reorderQueue) bool { return !c.expects(q.from, q.view) })
	if isEvent { // A configuration change before the first view is not reported.
		c.output.Events = append(c.output.Events, Event{View: in})
	}
}

func (c *core) rankOf(m barrier.Instance) (int, bool) {
	i := slices.Index(c.view.Members, m)
	return i, i >= 0
}

// dropStable discards delivered frames that all members have received.
func (c *core) dropStable() {
	if c.rank < 0 {
		return
	}
	for i := range c.streams {
		s, k := &c.streams[i], 0
		if s.delivered == 0 {
			continue
		}
		for stable := c.barrier.Stable(i); k < s.delivered && s.messages[k].seq <= stable; k++ {
			s.bytes -= len(s.messages[k].body)
		}
		if k > 0 {
			s.messages, s.delivered = slices.Delete(s.messages, 0, k), s.delivered-k
		}
	}
}

// sendRepairs sends the frames that the local member must supply to other members. See
// barrier.Core.Repairs.
func (c *core) sendRepairs() {
	for _, r := range c.barrier.Repairs() {
		to, _ := c.memberRank(r.To)
		sent := &c.repairedUpTo[r.Origin*len(c.streams)+to]
		for k := range c.streams[r.Origin].messages {
			if m := &c.streams[r.Origin].messages[k]; m.seq >= r.First && m.seq <= r.Last && m.seq > *sent {
				c.emit([]fabric.MemberID{r.To}, m)
				*sent = m.seq
			}
		}
	}
}
