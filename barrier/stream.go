package barrier

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Verdict says what happened to an agreed frame.
type Verdict uint8

const (
	// Admitted: the frame counts, and is delivered when the barrier has passed it.
	Admitted Verdict = iota
	// Parked: the frame may be taken later. Offer it again after each input until it is taken or
	// dropped.
	Parked
	// Dropped: the frame is never delivered here.
	Dropped
)

// AssignTimestamp numbers and stamps an agreed frame of this member. now is the fabric's clock. The frame
// counts as sent, so the caller has to send it.
func (c *Core) AssignTimestamp(now int64) (seq uint64, s fabric.Timestamp, err error) {
	if c.rank < 0 {
		return 0, s, ErrNotMember
	}
	if now = c.readClock(now); !c.CanSend() {
		c.save()
		return 0, s, ErrWedged
	}
	c.clock = tick(c.clock, now)
	c.sent++
	own := &c.streams[c.rank]
	own.received, own.lastTimestamp = c.sent, c.clock
	c.raisePromise()
	c.step()
	return c.sent, c.clock, nil
}

// tick returns the hybrid logical clock's next reading.
func tick(last fabric.Timestamp, now int64) fabric.Timestamp {
	switch {
	case now > last.Time:
		return fabric.Timestamp{Time: now}
	case last.Logical == math.MaxUint32:
		return fabric.Timestamp{Time: last.Time + 1}
	}
	return fabric.Timestamp{Time: last.Time, Logical: last.Logical + 1}
}

// Frame takes the agreed frame with number seq that an instance sent in a view. Offer the frames of
// one instance in their order.
func (c *Core) Frame(from Instance, view ViewID, seq uint64, s fabric.Timestamp) (Verdict, error) {
	switch {
	case view.Replaces(c.viewID):
		return Parked, nil
	case view != c.viewID || c.rank < 0 || !c.view.contains(from):
		return Dropped, nil
	}
	i, _ := c.view.rankOf(from.Member)
	sender := &c.streams[i]
	switch {
	case seq <= sender.received:
		return Dropped, nil
	case seq != sender.received+1 || !c.mayAdmit(i, seq):
		return Parked, nil
	case !sender.barrier.Before(s) || !sender.lastTimestamp.Before(s):
		return Dropped, fmt.Errorf("%w: frame %d of %v is stamped %v, but later than %v was promised", ErrTimestamp, seq, from, s, maxTimestamp(sender.barrier, sender.lastTimestamp))
	}
	sender.received, sender.lastTimestamp = seq, s
	if !c.isFrozen(i) {
		sender.barrier = s
	}
	c.clock = maxTimestamp(c.clock, s)
	c.raisePromise()
	c.step()
	return Admitted, nil
}

// isFrozen reports whether the barrier of the i-th member stands still, because a ballot left that
// member out. Frames taken of it later may turn out to be beyond the cut, so they are not delivered
// before the next view is decided.
func (c *Core) isFrozen(i int) bool {
	return c.everExcluded != 0 && c.everExcluded.has(c.configIndex(c.view.Members[i].Member))
}

// mayAdmit reports whether a frame of the i-th member may still be taken in this view. Of a member
// that a ballot left out only frames up to the cut are taken.
func (c *Core) mayAdmit(i int, seq uint64) bool {
	return !c.isFrozen(i) || c.cut != nil && seq <= c.cut[i]
}

// UnorderedTimestamps returns stamps for n frames outside of the agreed order: the first one; the others
// follow by NextStamp. So everything that a member sends has a place among its agreed frames. now
// is the fabric's clock.
func (c *Core) UnorderedTimestamps(now int64, n int) fabric.Timestamp {
	first := tick(c.clock, c.readClock(now))
	c.clock = first
	for ; n > 1; n-- {
		c.clock = NextTimestamp(c.clock)
	}
	return first
}

// NextTimestamp returns the stamp after s, of those that StampUnordered gave.
func NextTimestamp(s fabric.Timestamp) fabric.Timestamp { return tick(s, s.Time) }

// ObserveTimestamp takes the stamp of a received frame outside of the agreed order. Everything stamped
// from now on is later.
func (c *Core) ObserveTimestamp(s fabric.Timestamp) {
	if c.clock = maxTimestamp(c.clock, s); c.rank >= 0 && c.clock.Time > c.reservedUntil {
		c.save()
	}
}

// raisePromise promises that all further frames are stamped after the clock, but no more than the
// lease covers.
func (c *Core) raisePromise() {
	if c.rank >= 0 && !c.wedged {
		p := c.clock
		if p.Time > c.reservedUntil {
			p = fabric.Timestamp{Time: c.reservedUntil, Logical: math.MaxUint32}
		}
		c.promise = maxTimestamp(c.promise, p)
		c.streams[c.rank].barrier = c.promise
	}
}

// MaxLookahead bounds how far beyond its clock a member promises. Leases cover that much without being renewed early.
const MaxLookahead = ReservationLength / 4

// Promise renews the promise: all further frames are stamped after now, the fabric's clock, plus ahead. Frames of
// others up to there need not wait for this member; its own are stamped that much later.
//
// The logical clock moves there. So whatever covers stamps, as floors and leases do, covers this promise too.
func (c *Core) Promise(now int64, ahead time.Duration) {
	until := min(c.readClock(now)+int64(min(ahead, MaxLookahead)), c.reservedUntil)
	if c.rank >= 0 && !c.wedged && until > c.clock.Time {
		c.clock = fabric.Timestamp{Time: until}
		c.raisePromise()
		c.step()
	}
	c.save()
}

// SentLast reports whether the latest frame of this view, as far as known here, is this member's.
func (c *Core) SentLast() bool {
	if c.rank < 0 {
		return false
	}
	own := c.streams[c.rank].lastTimestamp
	return own != c.view.Floor && !slices.ContainsFunc(c.streams, func(s stream) bool { return own.Before(s.lastTimestamp) })
}

// SlowestMember is the member whose promise is furthest from a stamp, 0 if the barrier has passed that.
func (c *Core) SlowestMember(s fabric.Timestamp) (id fabric.MemberID) {
	for i := range c.streams {
		if b := c.streams[i].barrier; b.Before(s) {
			id, s = c.view.Members[i].Member, b
		}
	}
	return id
}

// AtMajority reports whether a majority of the voters has taken this member's frame with number seq. Then it is within the cut if
// a majority stays (O4). Rows of wedged members do not count: these may have taken it for a ballot that fails.
func (c *Core) AtMajority(seq uint64) bool {
	return c.rank >= 0 && c.view.Config.majority(func(id fabric.MemberID) bool {
		i, member := c.view.rankOf(id)
		if !member || i == c.rank {
			return member
		}
		r := c.memberRow(i)
		return r != nil && !r.is(flagWedged) && r.received[c.rank] >= seq
	})
}

// Barrier is the stamp up to which all agreed frames of the view are here. They may be delivered in
// the order of their stamps; ties go by member id. It never falls while the instance lasts.
func (c *Core) Barrier() fabric.Timestamp { return c.barrier }

// Safe is the barrier that all members of the view have passed, as far as their rows show: all
// members have all frames stamped at or before it.
func (c *Core) Safe() fabric.Timestamp {
	if c.rank < 0 {
		return fabric.Timestamp{}
	}
	safe := c.barrier
	for i := range c.view.Members {
		if i == c.rank {
			continue
		}
		r := c.memberRow(i)
		if r == nil {
			return c.view.Floor
		}
		if r.barrier.Before(safe) {
			safe = r.barrier
		}
	}
	return safe
}

// Received is how many agreed frames of the i-th member of the view are here.
func (c *Core) Received(i int) uint64 { return c.streams[i].received }

// Lacks reports whether a member's row shows that it lacks a frame of another one. Both members are
// given by their index in the view.
func (c *Core) Lacks(member, origin int, seq uint64) bool {
	r := c.memberRow(member)
	return r == nil || r.received[origin] < seq
}

// Stable is how many frames of the i-th member of the view all members have, as far as their rows
// show. Those need not be kept.
func (c *Core) Stable(i int) uint64 {
	if c.rank < 0 {
		return 0
	}
	n := c.streams[i].received
	for j := range c.view.Members {
		if j == c.rank {
			continue
		}
		r := c.memberRow(j)
		if r == nil {
			return 0
		}
		n = min(n, r.received[i])
	}
	return n
}

// raiseBarrier recomputes the barrier. Each member contributes the promise in its row if all frames
// are here that it had sent by then, otherwise the stamp of its last frame that is here.
func (c *Core) raiseBarrier() {
	if c.rank < 0 || len(c.streams) == 0 {
		return
	}
	least := fabric.Timestamp{Time: math.MaxInt64}
	for i := range c.view.Members {
		m := &c.streams[i]
		if r := c.memberRow(i); r != nil && !c.isFrozen(i) && m.received >= r.sent {
			m.barrier = maxTimestamp(m.barrier, r.promise)
		}
		if m.barrier.Before(least) {
			least = m.barrier
		}
	}
	c.barrier = maxTimestamp(c.barrier, least)
}

// Repair says that member To lacks frames that this one has to send: numbers First to Last of the
// member with index Origin in the view.
type Repair struct {
	To          fabric.MemberID
	Origin      int
	First, Last uint64
}

// Repairs lists the frames that this member has to send to others: those that it forwards, and
// those that are missing for a cut.
func (c *Core) Repairs() []Repair {
	if c.rank < 0 {
		return nil
	}
	return append(c.forwardRepairs(), c.cutRepairs()...)
}

// forwardRepairs lists what members lack that hear the sender only through this member.
func (c *Core) forwardRepairs() (repairs []Repair) {
	for _, p := range c.Forwards() {
		origin, member := c.view.rankOf(p.Origin)
		to, isMember := c.view.rankOf(p.To)
		if !member || !isMember || origin == c.rank || to == c.rank {
			continue
		}
		if r := c.memberRow(to); r != nil && r.received[origin] < c.streams[origin].received {
			repairs = append(repairs, Repair{p.To, origin, r.received[origin] + 1, c.streams[origin].received})
		}
	}
	return repairs
}

// cutRepairs lists what members lack of the cut, as far as this member is the one to send it; see
// isRepairer.
func (c *Core) cutRepairs() (repairs []Repair) {
	if c.cut == nil {
		return nil
	}
	for origin, upTo := range c.cut {
		if c.streams[origin].received < upTo {
			continue
		}
		for i, m := range c.view.Members {
			r := c.rowOf(m.Member)
			if i == c.rank || r == nil || !r.is(flagMember) || r.promised != c.votes.promised || r.received[origin] >= upTo || !c.isRepairer(origin, upTo, r.hears) {
				continue
			}
			repairs = append(repairs, Repair{m.Member, origin, r.received[origin] + 1, upTo})
		}
	}
	return repairs
}

// isRepairer reports whether this member is the one that sends missing frames of another one to a
// member that hears those in hears. It is the frames' own sender if it can, otherwise the first
// member of the view that has them. Members that are heard directly come before others.
func (c *Core) isRepairer(origin int, upTo uint64, hears set) bool {
	if origin == c.rank {
		return true
	}
	canSend := func(i int) bool {
		id := c.view.Members[i].Member
		r := c.rowOf(id)
		return r != nil && r.is(flagMember) && r.promised == c.votes.promised && r.received[origin] >= upTo && hears.has(c.configIndex(id))
	}
	if canSend(origin) {
		return false
	}
	before := c.rank
	if !hears.has(c.configIndex(c.self.Member)) {
		before = len(c.view.Members) // any that is heard is better
	}
	for i := range before {
		if i != c.rank && canSend(i) {
			return false
		}
	}
	return true
}
