package viewchange

import (
	"errors"
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// The invariant violations that the checker reports.
var (
	errV1 = errors.New("V1: two different membership views have the same number")
	errV2 = errors.New("V2: view changes did not stop")
	errO1 = errors.New("O1: two surviving members delivered different frames in a view")
	errO2 = errors.New("O2: a frame was delivered twice or was never sent")
	errO3 = errors.New("O3: a safe frame is missing at a member of the view")
	errO4 = errors.New("O4: a frame delivered by its sender was not delivered by the surviving majority")
	errB1 = errors.New("B1: the barrier decreased")
	errB2 = errors.New("B2: a frame was delivered with a timestamp up to which the order was already final")
)

// checker records the global history against which invariants are checked. Its slices are copied on
// write, because cloned worlds share them.
type checker struct {
	views []ViewID // views installed by any member
	ends  []viewEnd
	sent  []testFrame
	taken []holding
	own   []testFrame // frames delivered by their own sender
	// floors has the starting timestamp of every installed view, oldest first.
	floors []viewFloor
}

// viewFloor holds a view's starting timestamp, and the highest timestamp up to which any member has
// delivered in the view.
type viewFloor struct {
	view          ViewID
	floor, passed fabric.Timestamp
}

// viewEnd records the frames that the surviving members delivered in a completed view.
type viewEnd struct {
	view, next ViewID
	delivered  []testFrame
	majority   bool // whether a majority of the voters survived
}

// holding records which frames a member has accepted. Bit i of the field has represents
// checker.sent[i].
type holding struct {
	instance Instance
	has      uint64
}

func (c *checker) holds(who Instance, i int) bool {
	for _, h := range c.taken {
		if h.instance == who {
			return h.has>>i&1 != 0
		}
	}
	return false
}

func (c *checker) take(who Instance, what testFrame) {
	bit := uint64(1) << slices.Index(c.sent, what)
	for k, h := range c.taken {
		if h.instance == who {
			c.taken = slices.Clone(c.taken)
			c.taken[k].has |= bit
			return
		}
	}
	c.taken = grow(c.taken, holding{instance: who, has: bit})
}

func (w *world) fail(kind error, format string, args ...any) {
	if w.err == nil {
		w.err = fmt.Errorf("%w: %s", kind, fmt.Sprintf(format, args...))
	}
}

// checkUnique checks that no member has installed another view with the same number (invariant V1).
func (w *world) checkUnique(id ViewID) {
	k := slices.IndexFunc(w.check.views, func(v ViewID) bool { return v.Origin == id.Origin && v.Number == id.Number })
	if k < 0 {
		w.check.views = grow(w.check.views, id)
		return
	}

	if was := w.check.views[k]; was != id {
		w.fail(errV1, "%v and %v", was, id)
	}
}

// checkViewEnd checks that n has delivered the same frames as the first member that continued into the
// next view (invariant O1).
func (w *world) checkViewEnd(n *node, next *View) {
	id := next.ID()
	previous := ViewID{Origin: id.Origin, Number: id.Number - 1, Hash: next.PreviousHash}

	k := slices.IndexFunc(w.check.ends, func(e viewEnd) bool { return e.view == previous && e.next == id })
	if k >= 0 {
		if was := w.check.ends[k].delivered; !slices.Equal(was, n.delivered) {
			w.fail(errO1, "in %v: %v\nand %v", previous, was, n.delivered)
		}
		return
	}

	stayed := func(m fabric.MemberID) bool {
		rank, ok := next.rankOf(m)
		return ok && next.Since[rank] < id.Number
	}
	w.check.ends = grow(w.check.ends, viewEnd{
		view:      previous,
		next:      id,
		delivered: n.delivered,
		majority:  n.view.Config.Majority(stayed),
	})
	w.checkOwn()
}

// checkFloors checks that barriers never decrease across views and members (invariant B1). No
// member's barrier may exceed the starting timestamp (floor) of a later view in the same sequence.
// floor is ignored if the view is already recorded.
func (w *world) checkFloors(id ViewID, floor, barrier fabric.Timestamp) {
	k := slices.IndexFunc(w.check.floors, func(f viewFloor) bool { return !id.Replaces(f.view) })
	if k < 0 {
		k = len(w.check.floors)
	}
	if k == len(w.check.floors) || w.check.floors[k].view != id {
		added := viewFloor{view: id, floor: floor, passed: barrier}
		w.check.floors = slices.Concat(w.check.floors[:k], []viewFloor{added}, w.check.floors[k:])
	} else if w.check.floors[k].passed.Before(barrier) {
		w.check.floors = slices.Clone(w.check.floors)
		w.check.floors[k].passed = barrier
	}

	for i, f := range w.check.floors {
		for _, next := range w.check.floors[i+1:] {
			if next.view.Origin == f.view.Origin && next.floor.Before(f.passed) {
				w.fail(errB1, "view %v has floor %v, but in view %v a member passed barrier %v",
					next.view, next.floor, f.view, f.passed)
			}
		}
	}
}

// checkOwn checks that a frame that its own sender delivered was also delivered by the members that
// continued into the next view, if they are a majority (invariant O4).
func (w *world) checkOwn() {
	for _, e := range w.check.ends {
		for _, f := range w.check.own {
			if e.majority && f.view == e.view && !slices.Contains(e.delivered, f) {
				w.fail(errO4, "frame %v, next view %v", f, e.next)
			}
		}
	}
}

// recordDelivery checks that n delivers only frames that were sent, once and in order (invariants O2 and B2).
func (w *world) recordDelivery(n *node, f testFrame) {
	if !slices.Contains(w.check.sent, f) || slices.Contains(n.delivered, f) {
		w.fail(errO2, "%v: %v", n.core.Self(), f)
	}
	if len(n.delivered) > 0 && f.less(n.delivered[len(n.delivered)-1]) {
		w.fail(errB2, "%v: %v after %v", n.core.Self(), f, n.delivered[len(n.delivered)-1])
	}
	n.delivered = grow(n.delivered, f)
	w.log.delivered(n, f)
}

// checkSafe checks that all members have the frames that n considers safe (invariant O3).
func (w *world) checkSafe(n *node) {
	v, member := n.core.View()
	if !member {
		return
	}

	safe := n.core.Safe()
	id := v.ID()
	for k, f := range w.check.sent {
		if f.view != id || safe.Before(f.stamp) {
			continue
		}
		for _, m := range v.Members {
			if !w.check.holds(m, k) {
				w.fail(errO3, "%v: frame %v is at or before the safe barrier %v, but is missing at %v",
					n.core.Self(), f, safe, m)
			}
		}
	}
}
