package endpoint

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// A reorderQueue holds, in sequence order, the frames of one sender in one view that arrived too
// early to be accepted, for example before a missing frame or before the view itself.
type reorderQueue struct {
	from     viewchange.Instance
	view     viewchange.ViewID
	messages []message
	bytes    int
}

// isFull reports whether adding body would exceed the largest window that a sender may use.
func (q *reorderQueue) isFull(body []byte) bool {
	if len(q.messages) >= MaxWindow {
		return true
	}
	return len(body) > 0 && q.bytes > 0 && q.bytes+len(body) > MaxWindowBytes
}

// insert adds a frame at its place in the sequence, unless it is a duplicate.
func (q *reorderQueue) insert(m message) error {
	at, known := slices.BinarySearchFunc(q.messages, m.seq, func(m message, seq uint64) int {
		return cmp.Compare(m.seq, seq)
	})
	if known {
		return nil
	}
	if q.isFull(m.body) {
		return fmt.Errorf("%w: reorder buffer already holds %d frames (%d bytes) from %v, "+
			"and more would exceed the maximum send window", ErrBusy, len(q.messages), q.bytes, m.from)
	}

	q.messages = slices.Insert(q.messages, at, m)
	q.bytes += len(m.body)
	return nil
}

// remove removes the first n frames, whose sizes the caller has subtracted from bytes.
func (q *reorderQueue) remove(n int) { q.messages = slices.Delete(q.messages, 0, n) }

// maxQueues bounds the number of queues of frames that cannot be accepted yet. Each member needs
// one for the current view, and each peer needs one for the next view.
const maxQueues = 4 * viewchange.MaxMembers

// expects reports whether frames of the given sender and view can still be admitted, which is true
// only for the current view and the next. A member that misses a view must rejoin as a new
// instance, so it never needs frames of later views.
func (c *core) expects(from viewchange.Instance, view viewchange.ViewID) bool {
	if view != c.viewID {
		return view.Follows(c.viewID)
	}
	_, member := c.rankOf(from)
	return member && c.rank >= 0
}

// buffer queues a frame from a peer until viewchange.Core admits or drops it. It enforces two limits
// that an honest sender never exceeds: at most a maximum window of frames per view, and frames of
// only one incarnation in the next view.
func (c *core) buffer(via fabric.MemberID, m message) error {
	if !c.expects(m.from, m.view) {
		return nil
	}
	if m.relayed && !c.viewChange.AcceptsForwarded(m.from.Member) {
		return nil
	}

	if m.view == c.viewID {
		k, _ := c.rankOf(m.from)
		if k == c.rank || m.seq <= c.viewChange.Received(k) {
			return nil // duplicate
		}
	} else if m.relayed || m.from.Member != via {
		// Members forward frames only to peers that are known to be in the same view. A forged
		// frame must not occupy its alleged origin's only queue for the next view.
		return nil
	}

	q, err := c.queueFor(m.from, m.view)
	if err != nil {
		return err
	}
	return q.insert(m)
}

// queueFor returns the reorder queue of a sender in a view, and creates it if necessary.
func (c *core) queueFor(from viewchange.Instance, view viewchange.ViewID) (*reorderQueue, error) {
	// The next view and its instances are not known yet. Match by member, so that a peer cannot
	// obtain more queues by inventing them.
	isCurrent := view == c.viewID
	i := slices.IndexFunc(c.reorder, func(q reorderQueue) bool {
		return q.from.Member == from.Member && (q.view == c.viewID) == isCurrent
	})

	if i < 0 {
		if len(c.reorder) >= maxQueues {
			return nil, fmt.Errorf("%w: cannot buffer an out-of-order frame from %v: all %d reorder queues are in use",
				ErrBusy, from, len(c.reorder))
		}
		i = len(c.reorder)
		c.reorder = append(c.reorder, reorderQueue{from: from, view: view, messages: c.spareQueue})
		c.spareQueue = nil
	}

	q := &c.reorder[i]
	if q.from != from || q.view != view {
		return nil, fmt.Errorf("%w: received a frame from %v for view %v, "+
			"which conflicts with the buffered frames from %v for view %v",
			viewchange.ErrView, from, view, q.from, q.view)
	}
	return q, nil
}

// offer passes the queued frames of each sender to viewchange.Core in sequence order. It reports
// whether any frame was admitted or dropped.
func (c *core) offer() (progressed bool) {
	// A view change completes only when the remaining members have the same frames, so it overrides
	// back-pressure. Wedged members send nothing new, which bounds the excess.
	if c.full && !c.viewChange.Wedged() {
		progressed = c.offerInTurn()
	} else {
		for i := range c.reorder {
			q := &c.reorder[i]
			if n := c.offerQueue(q, len(q.messages)); n > 0 {
				q.remove(n)
				progressed = true
			}
		}
	}

	c.reorder = slices.DeleteFunc(c.reorder, func(q reorderQueue) bool {
		if len(q.messages) > 0 {
			return false
		}
		c.spareQueue = q.messages
		return true
	})
	return progressed
}

// offerQueue offers the first n frames of q until one has to wait. It returns the number of frames that
// were admitted or dropped, which the caller must remove from q.
func (c *core) offerQueue(q *reorderQueue, n int) int {
	// The size of the sender's stream is limited (invariant O5), except during a view change.
	rank, member := c.rankOf(q.from)
	limited := member && q.view == c.viewID && !c.viewChange.Wedged()

	for i := range n {
		m := &q.messages[i]
		if limited && c.streams[rank].isFull(MaxWindow, MaxWindowBytes, len(m.body)) {
			return i // dropStable makes room when retained frames have reached all members.
		}

		verdict, err := c.viewChange.Frame(m.from, m.view, m.seq, m.timestamp)
		if err != nil && !m.relayed { // the origin of a forwarded frame can be forged
			c.output.Faults = append(c.output.Faults, Fault{Member: m.from.Member, Err: err})
		}
		if verdict == viewchange.Parked {
			return i
		}

		q.bytes -= len(m.body)
		if verdict == viewchange.Admitted {
			c.admit(m)
		}
	}
	return n
}

// admit adds a frame that viewchange.Core has admitted to its sender's stream.
func (c *core) admit(m *message) {
	rank, _ := c.memberRank(m.from.Member)
	m.waitsFor = c.viewChange.SlowestMember(m.timestamp)
	c.streams[rank].add(*m)

	// The sender cannot deliver its frame until the rows of a majority acknowledge it.
	c.publishTo(m.from.Member)
	c.countUnreported(m)
}

// countUnreported counts a frame that was sent or admitted, and has the row published if that is due.
func (c *core) countUnreported(m *message) {
	if c.settings.Turns && c.unreported.add(len(m.body)) {
		c.output.Publish = true
	}
}

// publishTo asks for the row to be sent to a member.
func (c *core) publishTo(id fabric.MemberID) {
	if !slices.Contains(c.output.PublishTo, id) {
		c.output.PublishTo = append(c.output.PublishTo, id)
	}
}

// unreported counts sent and admitted frames. Each member keeps a frame until the rows of all others,
// including its sender, acknowledge it. With turns only the sender gets those rows promptly, so a fast
// sender could fill the others' memory between two idle heartbeats.
type unreported struct {
	frames int
	bytes  int
}

// add counts a frame, and reports whether the row should now be published to all members.
func (u *unreported) add(bytes int) (due bool) {
	u.frames++
	u.bytes += bytes
	if u.frames < MaxWindow/16 && u.bytes < MaxWindowBytes/16 {
		return false
	}

	*u = unreported{}
	return true
}
