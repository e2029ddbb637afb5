package ordered

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// parkedQueue holds frames of one instance in one view that cannot be taken yet, in their order.
type parkedQueue struct {
	from     barrier.Instance
	view     barrier.ViewID
	messages []message
	bytes    int
}

// maxQueues bounds the number of queues. Each member has one for the view, and each peer one for
// the next view.
const maxQueues = 4 * barrier.MaxMembers

// expects reports whether frames of an instance in a view may still be taken: those of this view
// and of the next one. An instance that misses a view has ended, so frames of later views are not
// for this one.
func (c *core) expects(from barrier.Instance, view barrier.ViewID) bool {
	if view != c.viewID {
		return view.Follows(c.viewID)
	}
	_, member := c.rankOf(from)
	return member && c.rank >= 0
}

// park keeps a frame from a peer until the barrier takes or drops it. It enforces what an honest
// sender never exceeds: the largest window in one view, and one instance in the next view. For the
// next view only frames from their own sender are accepted, since members forward frames only to
// those that show their view.
func (c *core) park(via fabric.MemberID, m message) error {
	if !c.expects(m.from, m.view) || m.view != c.viewID && (m.relayed || m.from.Member != via) {
		return nil
	}
	if k, _ := c.rankOf(m.from); m.view == c.viewID && (k == c.rank || m.seq <= c.barrier.Received(k)) {
		return nil // a repetition
	}
	i := slices.IndexFunc(c.parked, func(q parkedQueue) bool {
		return q.from.Member == m.from.Member && (q.view == c.viewID) == (m.view == c.viewID)
	})
	switch {
	case i < 0 && len(c.parked) >= maxQueues:
		return fmt.Errorf("%w: frames of %d instances wait, and %v sends more", ErrWindowFull, len(c.parked), m.from)
	case i < 0:
		i = len(c.parked)
		c.parked = append(c.parked, parkedQueue{from: m.from, view: m.view})
	case c.parked[i].from != m.from || c.parked[i].view != m.view:
		return fmt.Errorf("%w: a frame of %v in %v, after one of %v in %v", barrier.ErrView, m.from, m.view, c.parked[i].from, c.parked[i].view)
	}
	q := &c.parked[i]
	at, known := slices.BinarySearchFunc(q.messages, m.seq, func(m message, seq uint64) int { return cmp.Compare(m.seq, seq) })
	switch {
	case known:
		return nil
	case len(q.messages) >= MaxWindow || len(m.body) > 0 && q.bytes > 0 && q.bytes+len(m.body) > MaxWindowBytes:
		return fmt.Errorf("%w: %d frames, %d bytes of %v wait: it sends more than any window allows", ErrWindowFull, len(q.messages), q.bytes, m.from)
	}
	q.messages = slices.Insert(q.messages, at, m)
	q.bytes += len(m.body)
	return nil
}

// offer gives the barrier what it may take now, the frames of each instance in their order. It
// reports whether any were taken or dropped.
func (c *core) offer() (any bool) {
	if c.full && !c.barrier.Wedged() {
		return false
	}
	for i := range c.parked {
		q, n := &c.parked[i], 0
		var line *stream // nil while a cut is completed: then everything is taken
		if k, ok := c.rankOf(q.from); ok && q.view == c.viewID && !c.barrier.Wedged() {
			line = &c.streams[k]
		}
		for ; n < len(q.messages); n++ {
			m := &q.messages[n]
			if line != nil && line.isFull(MaxWindow, MaxWindowBytes, m.body) {
				break // until rows show that all members have some of them
			}
			v, err := c.barrier.Frame(m.from, m.view, m.seq, m.timestamp)
			if err != nil && !m.relayed { // anybody could have named this origin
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
	c.parked = slices.DeleteFunc(c.parked, func(q parkedQueue) bool { return len(q.messages) == 0 })
	return any
}
