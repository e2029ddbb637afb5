package simulate

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/orderlog"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// Names of the checks for views and ordered delivery.

const (
	// checkOrder fails if the ordered-delivery layer reports a protocol violation by an honest
	// member.
	checkOrder = "order"
	checkB1    = "B1"
	checkB2    = "B2"
	checkO1    = "O1"
	checkO2    = "O2"
	checkO3    = "O3"
	checkO6    = "O6"
	checkV1    = "V1"
	checkV2    = "V2"
)

// orderCheck checks ordered delivery against a record of all sent frames and installed views.
type orderCheck struct {
	c       *cluster
	frames  map[agreedKey]agreedRecord
	views   map[viewNumber]viewchange.ViewID
	between map[[2]viewchange.ViewID]betweenRecord
	// taken holds the number of frames that each incarnation has received from each member in a
	// view.
	taken map[incarnationView][]uint64
	// floors holds the start timestamp of every membership view that a member has joined, sorted by
	// view number.
	floors []viewFloor
	// trace holds the entry that a member has first reported for each position.
	trace map[tracePosition]orderlog.Entry
	// reached holds the highest barrier of each member in each view.
	reached map[memberInView]fabric.Timestamp
}

type tracePosition struct {
	viewNumber
	position uint64
}

// A viewFloor holds the timestamp at which a membership view starts (its floor) and the highest
// timestamp up to which any member could deliver messages in that view.
type viewFloor struct {
	viewNumber
	floor, passed fabric.Timestamp
}

// A viewNumber is the position of a view in the sequence of views. All members must install the
// same view at each position (invariant V1).
type viewNumber struct{ origin, number uint64 }

func (v viewNumber) compare(o viewNumber) int {
	return cmp.Or(cmp.Compare(v.origin, o.origin), cmp.Compare(v.number, o.number))
}

type agreedKey struct {
	life viewchange.Instance
	view viewchange.ViewID
	seq  uint64
}

type agreedRecord struct {
	class     fabric.Class
	body      []byte // header followed by the payload
	timestamp fabric.Timestamp
}

type incarnationView struct {
	life viewchange.Instance
	view viewchange.ViewID
}

// A betweenRecord summarizes the frames delivered between two views, at the first member that made
// the transition.
type betweenRecord struct {
	by     fabric.MemberID
	digest uint64
	count  int
}

// An orderRecord holds the deliveries and views that the checker has observed in one process.
type orderRecord struct {
	view      viewchange.ViewID
	members   []viewchange.Instance
	digest    uint64
	count     int
	last      fabric.Timestamp
	lastBy    fabric.MemberID
	barrier   fabric.Timestamp
	received  []uint64
	delivered map[agreedKey]bool
	traced    uint64 // number of the last trace entry that was checked
}

func (k *orderCheck) init(c *cluster) {
	*k = orderCheck{
		c:       c,
		frames:  map[agreedKey]agreedRecord{},
		views:   map[viewNumber]viewchange.ViewID{},
		between: map[[2]viewchange.ViewID]betweenRecord{},
		taken:   map[incarnationView][]uint64{},
		trace:   map[tracePosition]orderlog.Entry{},
		reached: map[memberInView]fabric.Timestamp{},
	}
}

// sent records an ordered frame that n sends.
func (k *orderCheck) sent(n *node, s *endpoint.Send) {
	if len(s.Body) == 0 || s.Body[0] != 0 {
		return // The frame is forwarded for another member, or is not ordered.
	}

	// The layout of the header is defined in endpoint/wire.go.
	le := binary.LittleEndian
	origin, i := binary.Uvarint(s.Body[1:])
	number, j := binary.Uvarint(s.Body[1+i:])
	rest := s.Body[1+i+j:]
	generation, size := binary.Uvarint(rest[16:])
	key := agreedKey{
		life: viewchange.Instance{Member: n.m.id, Incarnation: le.Uint64(rest[8:]), Generation: uint32(generation)},
		view: viewchange.ViewID{Origin: origin, Number: number, Hash: le.Uint64(rest)},
		seq:  s.Stream,
	}

	if _, repeated := k.frames[key]; !repeated {
		n.sentInOrder(key.view, s.Timestamp, rest[16+size:])
	}
	k.frames[key] = agreedRecord{class: s.Class, body: s.Body, timestamp: s.Timestamp}
}

// acted is called after the ordered-delivery layer has processed an input. The barrier is the
// timestamp up to which frames may be delivered. acted checks that the barrier never decreases
// (invariant B1) and that no frame is accepted with a timestamp that the barrier has already passed
// (B2).
func (k *orderCheck) acted(n *node) {
	b := n.eng.Endpoint().ViewChange()
	r := &n.seen
	now := b.Barrier()
	if h := k.c.cfg.hooks.barrier; h != nil {
		now = h(n, now)
	}

	if now.Before(r.barrier) {
		k.c.fail(checkB1, "%s: the timestamp up to which frames may be delivered decreases from %v to %v",
			b.Self(), r.barrier, now)
	}
	passed := r.barrier
	r.barrier = now

	v, member := b.View()
	if member {
		k.passes(b.Self(), v, now)
	}
	if !member || b.ViewID() != r.view {
		return // Frames are checked only after their view has been reported.
	}

	// The frames that were received before the view was reported are the starting point.
	moved := r.received == nil
	if moved {
		r.received = make([]uint64, len(v.Members))
		for i := range v.Members {
			r.received[i] = b.Received(i)
		}
	}

	for i, life := range v.Members {
		for seq := r.received[i] + 1; seq <= b.Received(i); seq++ {
			s := k.frames[agreedKey{life: life, view: r.view, seq: seq}].timestamp
			if !s.IsZero() && !passed.Before(s) {
				k.c.fail(checkB2, "%s accepts frame %d from %s with timestamp %v, "+
					"although it already allowed delivery up to timestamp %v", b.Self(), seq, life, s, passed)
			}
		}
		if n := b.Received(i); n > r.received[i] {
			r.received[i] = n
			moved = true
		}
	}

	if moved {
		k.taken[incarnationView{life: b.Self(), view: r.view}] = slices.Clone(r.received)
	}
}

// passes checks that the timestamp up to which frames may be delivered never decreases from one
// membership view to the next, across all members and restarts (invariant B1). A view must not
// start below a timestamp that any member reached in an earlier view.
func (k *orderCheck) passes(life viewchange.Instance, v *viewchange.View, now fabric.Timestamp) {
	number := viewNumber{origin: v.Origin, number: v.Number}
	at, known := slices.BinarySearchFunc(k.floors, number, func(f viewFloor, v viewNumber) int { return f.compare(v) })
	if known && !k.floors[at].passed.Before(now) {
		return
	}

	if !known {
		k.floors = slices.Insert(k.floors, at, viewFloor{viewNumber: number, floor: v.Floor})
	}
	k.floors[at].passed = now

	for i, f := range k.floors {
		for _, next := range k.floors[i+1:] {
			if next.origin == f.origin && next.floor.Before(f.passed) {
				k.c.fail(checkB1, "%s: membership view %d starts at timestamp %v, "+
					"but a member of the earlier view %d already reached %v",
					life, next.number, next.floor, f.number, f.passed)
			}
		}
	}
}

// event checks a delivery or a view installation.
func (k *orderCheck) event(n *node, e *endpoint.Event) {
	if h := k.c.cfg.hooks.orderEvent; h != nil && !h(n, e) {
		return
	}
	if e.View != nil {
		k.installed(n, e.View)
		return
	}

	r := &n.seen
	key := agreedKey{life: e.From, view: r.view, seq: e.Seq}
	f, known := k.frames[key]
	alone := len(r.members) == 1 && e.From == r.members[0]
	switch {
	case !known && alone:
		// A view of one member sends nothing, so its frames are first seen here.
		k.frames[key] = agreedRecord{class: e.Class, body: e.Body, timestamp: e.Timestamp}
	case !known:
		k.c.fail(checkO2, "%s delivers %v in %v, which was never sent", n.m.id, key, r.view)
	case !bytes.HasSuffix(f.body, e.Body):
		k.c.fail(checkO2, "%s delivers an altered copy of %v", n.m.id, key)
	case r.delivered[key]:
		k.c.fail(checkO2, "%s delivers %v twice", n.m.id, key)
	}

	// Frames with equal timestamps are ordered by their senders.
	breaksTieWrongly := e.Timestamp == r.last && e.From.Member <= r.lastBy
	if e.Timestamp.Before(r.last) || breaksTieWrongly {
		k.c.fail(checkB2, "%s delivers frame %v from %s with timestamp %v after a frame with timestamp %v",
			n.m.id, e.Seq, e.From, e.Timestamp, r.last)
	}
	if e.Class == fabric.ClassSafe && e.Safe {
		k.safe(n, e)
	}

	if r.delivered == nil {
		r.delivered = map[agreedKey]bool{}
	}
	r.delivered[key] = true
	r.last = e.Timestamp
	r.lastBy = e.From.Member

	r.digest ^= e.Seq ^ uint64(e.From.Member)<<32
	r.digest *= 0x9e37_79b9_7f4a_7c15
	r.digest ^= e.From.Incarnation<<8 ^ uint64(e.From.Generation)
	r.count++
	k.c.report.Delivered++
}

// traced checks the new entries of a member's trace against those of the others (invariant O6).
func (k *orderCheck) traced(n *node) {
	entries, _ := n.features.Order.Trace(n.seen.traced, math.MaxInt)
	for _, e := range entries {
		n.seen.traced = e.Number
		if e.Kind == orderlog.Left || e.Kind == orderlog.Missed {
			continue
		}

		at := tracePosition{viewNumber: viewNumber{origin: e.View.Origin, number: e.View.Number}, position: e.Position}

		// These fields differ between members.
		e.Number = 0
		e.Time = 0
		e.Withheld = false
		e.View = nil

		if first, known := k.trace[at]; known && first != e {
			k.c.fail(checkO6, "%s traces %+v at %v, but another member traced %+v", n.m.id, e, at, first)
		}
		k.trace[at] = e
	}
}

// safe checks a frame that is delivered with the "safe" guarantee: all members of the view must
// already have received it (invariant O3).
func (k *orderCheck) safe(n *node, e *endpoint.Event) {
	r := &n.seen
	of := slices.Index(r.members, e.From)
	for _, life := range r.members {
		got := k.taken[incarnationView{life: life, view: r.view}]
		received := of >= 0 && of < len(got) && got[of] >= e.Seq
		if !received {
			k.c.fail(checkO3, "%s delivers frame %d from %s as safe in %v, but %s has not received it",
				n.m.id, e.Seq, e.From, r.view, life)
		}
	}
}

// installed checks that members agree on each view (invariant V1), and that those who move between the
// same two views have delivered the same frames (O1).
func (k *orderCheck) installed(n *node, in *viewchange.Installed) {
	id := in.View.ID()
	k.c.report.Views++
	k.c.trace("%s installs view %d with %v", n.m.id, id.Number, in.View.Members)

	number := viewNumber{origin: id.Origin, number: id.Number}
	if was, known := k.views[number]; known && was != id {
		k.c.fail(checkV1, "%s installs %v, but another member installed %v", n.m.id, id, was)
	}
	k.views[number] = id

	r := &n.seen
	if in.Stayed {
		key := [2]viewchange.ViewID{r.view, id}
		b, known := k.between[key]
		if !known {
			k.between[key] = betweenRecord{by: n.m.id, digest: r.digest, count: r.count}
		} else if b.digest != r.digest || b.count != r.count {
			k.c.fail(checkO1, "between %v and %v, %s delivered %d frames (digest %x) but %s delivered %d (digest %x)",
				key[0], key[1], n.m.id, r.count, r.digest, b.by, b.count, b.digest)
		}
	}

	r.view = id
	r.members = in.View.Members
	r.digest = 0
	r.count = 0
	r.received = nil
	if !in.Stayed {
		r.last = in.View.Floor
		r.lastBy = 0
	}
}

// maxExpulsion is the longest time for which a member that was expelled repeatedly stays out of the view.
const maxExpulsion = 32 * time.Second

// lastTurnTime is ample for the last turn of a run to be granted, or to cause an expulsion.
const lastTurnTime = time.Second

// awaitExpelled advances time while a running voter is outside the leader's view. It must be called when
// the load has ended. Until then, each new turn can expel a distant member, even without a fault.
func (c *cluster) awaitExpelled() {
	end := c.net.Now() + maxExpulsion - calm
	if c.cfg.Ordered {
		c.net.Advance(lastTurnTime)
	}

	for ; c.net.Now() < end; c.net.Advance(raftTick) {
		leader := c.leader()
		if leader == nil || leader.node.bypasses.view == nil {
			return
		}

		isOutside := func(m *member) bool {
			return m.isRunningVoter(leader.node.conf) && rankIn(leader.node.bypasses.view, m.id) < 0
		}
		if !slices.ContainsFunc(c.members, isOutside) {
			return
		}
	}
}

// settled checks that all live voters are in the same view at the end of a run (invariant V2).
func (k *orderCheck) settled() {
	leader := k.c.leader()
	if leader == nil || leader.node.eng.Endpoint() == nil {
		return // The liveness check reports a missing leader.
	}

	r := &k.c.report
	fragileMajority := k.c.cfg.Members < 3 || r.Faults["membership"] > 0
	if r.Rollbacks > 0 && fragileMajority {
		return // A rolled-back member and a removed member may form a majority.
	}

	want, _ := leader.node.eng.Endpoint().ViewChange().View()
	for _, m := range k.c.members {
		if !m.isRunningVoter(leader.node.conf) {
			continue
		}

		n := m.node
		if n.eng.Endpoint() == nil {
			k.c.fail(checkV2, "%s is not running the group membership protocol at the end of the simulation", m.id)
			continue
		}

		b := n.eng.Endpoint().ViewChange()
		v, member := b.View()
		inLeadersView := member && b.CanSend() && v.ID() == want.ID()
		hiddenByHook := inLeadersView && k.c.cfg.hooks.orderEvent != nil && n.seen.view != want.ID()
		if !inLeadersView || hiddenByHook {
			k.c.fail(checkV2,
				"%s ends the simulation in view %v (member: %v, can send: %v), but leader %s is in view %v",
				m.id, v.ID(), member, b.CanSend(), leader.id, want.ID())
		}
	}
}
