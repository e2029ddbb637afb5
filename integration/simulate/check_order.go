package simulate

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/ordered"
)

// Views and the agreed order: B1, B2, O1, O2, O3, V1 and V2.

const (
	// checkOrder: an endpoint blames a member that is honest.
	checkOrder = "order"
	checkB1    = "B1"
	checkB2    = "B2"
	checkO1    = "O1"
	checkO2    = "O2"
	checkO3    = "O3"
	checkV1    = "V1"
	checkV2    = "V2"
)

// orderCheck knows what was sent in agreed order, by whom, and what each view is.
type orderCheck struct {
	c       *cluster
	frames  map[agreedKey]agreedRecord
	views   map[viewNumber]barrier.ViewID
	between map[[2]barrier.ViewID]betweenRecord
	// taken is what each life was seen to have received in a view.
	taken map[lifeView][]uint64
	// floors has all views that somebody was a member of, by their numbers.
	floors []floored
}

// floored is a view's floor, and the greatest barrier that any member has passed in
// it.
type floored struct {
	viewNumber
	floor, passed fabric.Timestamp
}

// viewNumber is what one view has, and no other.
type viewNumber struct{ origin, number uint64 }

func (v viewNumber) compare(o viewNumber) int {
	return cmp.Or(cmp.Compare(v.origin, o.origin), cmp.Compare(v.number, o.number))
}

type agreedKey struct {
	life barrier.Instance
	view barrier.ViewID
	seq  uint64
}

type agreedRecord struct {
	class fabric.Class
	body  []byte // ends with what was said
	stamp fabric.Timestamp
}

type lifeView struct {
	life barrier.Instance
	view barrier.ViewID
}

// betweenRecord is what the first member delivered between two views.
type betweenRecord struct {
	by     fabric.MemberID
	digest uint64
	count  int
}

// orderRecord is what was seen of one incarnation.
type orderRecord struct {
	view      barrier.ViewID
	members   []barrier.Instance
	digest    uint64
	count     int
	last      fabric.Timestamp
	lastBy    fabric.MemberID
	barrier   fabric.Timestamp
	received  []uint64
	delivered map[agreedKey]bool
}

func (k *orderCheck) init(c *cluster) {
	*k = orderCheck{c: c, frames: map[agreedKey]agreedRecord{}, views: map[viewNumber]barrier.ViewID{}, between: map[[2]barrier.ViewID]betweenRecord{}, taken: map[lifeView][]uint64{}}
}

// stamped: a member sends an agreed frame.
func (k *orderCheck) stamped(n *node, s *ordered.Send) {
	if len(s.Body) == 0 || s.Body[0] != 0 { // of another member, or no frame of the order
		return
	}
	le, key := binary.LittleEndian, agreedKey{seq: s.Stream} // see ordered/wire.go
	origin, i := binary.Uvarint(s.Body[1:])
	number, j := binary.Uvarint(s.Body[1+i:])
	rest := s.Body[1+i+j:]
	generation, _ := binary.Uvarint(rest[16:])
	key.view = barrier.ViewID{Origin: origin, Number: number, Hash: le.Uint64(rest)}
	key.life = barrier.Instance{Member: n.m.id, Incarnation: le.Uint64(rest[8:]), Generation: uint32(generation)}
	k.frames[key] = agreedRecord{s.Class, s.Body, s.Timestamp}
}

// acted: an endpoint has taken an input.
func (k *orderCheck) acted(n *node) {
	b := n.eng.Endpoint().Barrier()
	r := &n.seen
	now := b.Barrier()
	if h := k.c.cfg.hooks.barrier; h != nil {
		now = h(n, now)
	}
	if now.Before(r.barrier) {
		k.c.fail(checkB1, "%s: barrier falls from %v to %v", b.Self(), r.barrier, now)
	}
	passed := r.barrier
	r.barrier = now
	v, member := b.View()
	if member {
		k.passes(b.Self(), v, now)
	}
	if !member || b.ViewID() != r.view {
		return // it is told of first
	}
	moved := r.received == nil
	if moved {
		r.received = make([]uint64, len(v.Members))
		for i := range v.Members {
			r.received[i] = b.Received(i)
		}
	}
	for i, life := range v.Members {
		for seq := r.received[i] + 1; seq <= b.Received(i); seq++ {
			if s := k.frames[agreedKey{life, r.view, seq}].stamp; !s.IsZero() && !passed.Before(s) {
				k.c.fail(checkB2, "%s takes %d of %s, stamped %v, after it has passed %v", b.Self(), seq, life, s, passed)
			}
		}
		if n := b.Received(i); n > r.received[i] {
			r.received[i], moved = n, true
		}
	}
	if moved {
		k.taken[lifeView{b.Self(), r.view}] = slices.Clone(r.received)
	}
}

// passes is B1 for all members of one origin at once, also those that have restarted since: who
// goes on to a later view begins it above whatever anybody has passed before it.
func (k *orderCheck) passes(life barrier.Instance, v *barrier.View, now fabric.Timestamp) {
	number := viewNumber{v.Origin, v.Number}
	at, known := slices.BinarySearchFunc(k.floors, number, func(f floored, v viewNumber) int { return f.compare(v) })
	if known && !k.floors[at].passed.Before(now) {
		return
	}
	if !known {
		k.floors = slices.Insert(k.floors, at, floored{viewNumber: number, floor: v.Floor})
	}
	k.floors[at].passed = now
	for i, f := range k.floors {
		for _, next := range k.floors[i+1:] {
			if next.origin == f.origin && next.floor.Before(f.passed) {
				k.c.fail(checkB1, "%s: view %d begins at %v, in view %d somebody has passed %v", life, next.number, next.floor, f.number, f.passed)
			}
		}
	}
}

// happened: an endpoint delivers, or installs a view.
func (k *orderCheck) happened(n *node, e *ordered.Event) {
	if h := k.c.cfg.hooks.told; h != nil && !h(n, e) {
		return
	}
	if e.View != nil {
		k.installed(n, e.View)
		return
	}
	r := &n.seen
	key := agreedKey{e.From, r.view, e.Seq}
	f, known := k.frames[key]
	switch {
	case !known && len(r.members) == 1 && e.From == r.members[0]: // there was nobody to send it to
		k.frames[key] = agreedRecord{e.Class, e.Body, e.Timestamp}
	case !known:
		k.c.fail(checkO2, "%s is delivered %v in %v, which nobody sent", n.m.id, key, r.view)
	case !bytes.HasSuffix(f.body, e.Body):
		k.c.fail(checkO2, "%s is delivered %v altered", n.m.id, key)
	case r.delivered[key]:
		k.c.fail(checkO2, "%s is delivered %v twice", n.m.id, key)
	}
	if e.Timestamp.Before(r.last) || e.Timestamp == r.last && e.From.Member <= r.lastBy {
		k.c.fail(checkB2, "%s is delivered %v of %s, stamped %v, after one stamped %v", n.m.id, e.Seq, e.From, e.Timestamp, r.last)
	}
	if e.Class == fabric.ClassSafe && e.Safe {
		k.safe(n, e)
	}
	if r.delivered == nil {
		r.delivered = map[agreedKey]bool{}
	}
	r.delivered[key] = true
	r.last, r.lastBy = e.Timestamp, e.From.Member
	r.digest = (r.digest^e.Seq^uint64(e.From.Member)<<32)*0x9e37_79b9_7f4a_7c15 ^ e.From.Incarnation<<8 ^ uint64(e.From.Generation)
	r.count++
	k.c.report.Delivered++
}

// safe: all members of the view have it, as far as was seen.
func (k *orderCheck) safe(n *node, e *ordered.Event) {
	r := &n.seen
	of := slices.Index(r.members, e.From)
	for _, life := range r.members {
		if got := k.taken[lifeView{life, r.view}]; of < 0 || of >= len(got) || got[of] < e.Seq {
			k.c.fail(checkO3, "%s is delivered %d of %s as safe in %v, which %s does not have", n.m.id, e.Seq, e.From, r.view, life)
		}
	}
}

func (k *orderCheck) installed(n *node, in *barrier.Installed) {
	id := in.View.ID()
	k.c.report.Views++
	number := viewNumber{id.Origin, id.Number}
	if was, known := k.views[number]; known && was != id {
		k.c.fail(checkV1, "%s installs %v, another member %v", n.m.id, id, was)
	}
	k.views[number] = id
	r := &n.seen
	if in.Stayed {
		key := [2]barrier.ViewID{r.view, id}
		b, known := k.between[key]
		if !known {
			k.between[key] = betweenRecord{n.m.id, r.digest, r.count}
		} else if b.digest != r.digest || b.count != r.count {
			k.c.fail(checkO1, "between %v and %v %s was delivered %d frames (digest %x), %s %d (%x)", key[0], key[1], n.m.id, r.count, r.digest, b.by, b.count, b.digest)
		}
	}
	r.view, r.members, r.digest, r.count, r.received = id, in.View.Members, 0, 0, nil
	if !in.Stayed {
		r.last, r.lastBy = in.View.Floor, 0
	}
}

// settled is V2: in the calm at the end all voters that live are in one view.
func (k *orderCheck) settled() {
	leader := k.c.leader()
	if leader == nil || leader.node.eng.Endpoint() == nil {
		return // another check's
	}
	if r := &k.c.report; r.Disks > 0 && (k.c.cfg.Members < 3 || r.Faults["membership"] > 0) {
		return // one that lost its votes and one that was removed may be a majority
	}
	want, _ := leader.node.eng.Endpoint().Barrier().View()
	for _, m := range k.c.members {
		if m.gone || m.dead || m.paused > 0 || !isVoter(leader.node.conf, uint64(m.id)) {
			continue
		}
		n := m.node
		if n.eng.Endpoint() == nil {
			k.c.fail(checkV2, "%s has no views at the end", m.id)
			continue
		}
		b := n.eng.Endpoint().Barrier()
		if v, member := b.View(); !member || !b.CanSend() || v.ID() != want.ID() || k.c.cfg.hooks.told != nil && n.seen.view != want.ID() {
			k.c.fail(checkV2, "%s is in %v at the end (a member: %v, it can send: %v), the leader %s in %v", m.id, v.ID(), member, b.CanSend(), leader.id, want.ID())
		}
	}
}
