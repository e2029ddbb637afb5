package ordered

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// A reorderQueue holds, in sequence order, the frames of one sender in one view that arrived too
// early to be accepted, for example before a missing frame or before the view itself.
type reorderQueue struct {
	from     barrier.Instance
	view     barrier.ViewID
	messages []message
	bytes    int
}

// maxQueues bounds the number of queues of frames that cannot be accepted yet. Each member needs
// one for the current view, and each peer needs one for the next view.
const maxQueues = 4 * barrier.MaxMembers

// expects reports whether frames of the given sender and view can still be admitted, which is true
// only for the current view and the next. A member that misses a view must rejoin as a new
// instance, so it never needs frames of later views.
func (c *core) expects(from barrier.Instance, view barrier.ViewID) bool {
	if view != c.viewID {
		return view.Follows(c.viewID)
	}
	_, member := c.rankOf(from)
	return member && c.rank >= 0
}

// buffer queues a frame from a peer until barrier.Core admits or drops it. It enforces two limits
// that an honest sender never exceeds: at most a maximum window of frames per view, and frames of
// only one incarnation in the next view. Forwarded frames of the next view are ignored, because
// members forward frames only to peers that are known to be in the same view.
func (c *core) buffer(via fabric.MemberID, m message) error {
	if !c.expects(m.from, m.view) || m.view != c.viewID && (m.relayed || m.from.Member != via) {
		return nil
	}
	if k, _ := c.rankOf(m.from); m.view == c.viewID && (k == c.rank || m.seq <= c.barrier.Received(k)) {
		return nil // duplicate
	}
	i := slices.IndexFunc(c.reorder, func(q reorderQueue) bool {
		return q.from.Member == m.from.Member && (q.view == c.viewID) == (m.view == c.viewID)
	})
	switch {
	case i < 0 && len(c.reorder) >= maxQueues:
		return fmt.Errorf("%w: cannot buffer an out-of-order frame from %v: all %d reorder queues are in use", ErrWindowFull, m.from, len(c.reorder))
	case i < 0:
		i = len(c.reorder)
		c.reorder = append(c.reorder, reorderQueue{from: m.from, view: m.view})
	case c.reorder[i].from != m.from || c.reorder[i].view != m.view:
		return fmt.Errorf("%w: received a frame from %v for view %v, which conflicts with the buffered frames from %v for view %v", barrier.ErrView, m.from, m.view, c.reorder[i].from, c.reorder[i].view)
	}
	q := &c.reorder[i]
	at, known := slices.BinarySearchFunc(q.messages, m.seq, func(m message, seq uint64) int { return cmp.Compare(m.seq, seq) })
	switch {
	case known:
		return nil
	case len(q.messages) >= MaxWindow || len(m.body) > 0 && q.bytes > 0 && q.bytes+len(m.body) > MaxWindowBytes:
		return fmt.Errorf("%w: reorder buffer already holds %d frames (%d bytes) from %v, and more would exceed the maximum send window", ErrWindowFull, len(q.messages), q.bytes, m.from)
	}
	q.messages = slices.Insert(q.messages, at, m)
	q.bytes += len(m.body)
	return nil
}

// offer passes the queued frames of each sender to barrier.Core in sequence order. It reports
// whether any frame was admitted or dropped.
func (c *core) offer() (any bool) {
	if c.full && !c.barrier.Wedged() {
		return false
	}
	for i := range c.reorder {
		q, n := &c.reorder[i], 0
		// the sender's stream, whose size limit applies; nil during a view change, when there is no
		// limit
		var line *stream
		if k, ok := c.rankOf(q.from); ok && q.view == c.viewID && !c.barrier.Wedged() {
			line = &c.streams[k]
		}
		for ; n < len(q.messages); n++ {
			m := &q.messages[n]
			if line != nil && line.isFull(MaxWindow, MaxWindowBytes, m.body) {
				break // resume once peers report that some retained frames have reached all members
			}
			v, err := c.barrier.Frame(m.from, m.view, m.seq, m.timestamp)
			if err != nil && !m.relayed { // the origin of a forwarded frame can be forged
				c.output.Faults = append(c.output.Faults, Fault{m.from.Member, err})
			}
			if v == barrier.Parked {
				break
			}
			q.bytes -= len(m.body)
			if v == barrier.Admitted {
				k, _ := c.memberRank(m.from.Member)
				m.waitsFor = c.barrier.SlowestMember(m.timestamp)
				c.streams[k].add(*m)
				if !slices.Contains(c.output.PublishTo, m.from.Member) {
					c.output.PublishTo = append(c.output.PublishTo, m.from.Member)
				}
			}
		}
		if n > 0 {
			q.messages, any = slices.Delete(q.messages, 0, n), true
		}
	}
	c.reorder = slices.DeleteFunc(c.reorder, func(q reorderQueue) bool { return len(q.messages) == 0 })
	return any
}
