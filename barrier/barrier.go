package barrier

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Verdict is the result of passing a totally ordered frame to Core.Frame.
type Verdict uint8

const (
	// Admitted means that the caller must keep the frame and deliver it once the barrier reaches
	// its timestamp.
	Admitted Verdict = iota
	// Parked means that the frame cannot be admitted yet. The caller must retry it after each input
	// until it is admitted or dropped.
	Parked
	// Dropped means that the caller must discard the frame.
	Dropped
)

// AssignTimestamp returns the sequence number and timestamp for this member's next totally ordered
// frame. now is the fabric's clock in nanoseconds. On success the frame counts as sent, so the
// caller must send it. The error is ErrNotMember or ErrWedged.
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

// Frame processes a totally ordered frame with sequence number seq and timestamp s. The parameters
// from and view identify its sender and the membership view in which it was sent. The caller must
// pass each sender's frames in order. An error wraps ErrTimestamp.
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
		return Dropped, fmt.Errorf("%w: frame %d of %v has timestamp %v, but must be later than %v", ErrTimestamp, seq, from, s, maxTimestamp(sender.barrier, sender.lastTimestamp))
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

// isFrozen reports whether a view change in which this member takes part proposes to exclude the
// i-th member. The timestamp up to which that member's frames can be delivered (its barrier) then
// stops advancing. Frames admitted from it afterwards may turn out not to belong to this view, so
// they are not delivered until the next view is decided.
func (c *Core) isFrozen(i int) bool {
	return c.everExcluded != 0 && c.everExcluded.has(c.configIndex(c.view.Members[i].Member))
}

// mayAdmit reports whether frame seq of the i-th member may still be admitted in this view. If that
// member is being excluded, its frames are admitted only up to the final count that the ballot has
// fixed (the cut).
func (c *Core) mayAdmit(i int, seq uint64) bool {
	return !c.isFrozen(i) || c.cut != nil && seq <= c.cut[i]
}

// UnorderedTimestamps allocates timestamps for n frames that are not totally ordered, and returns
// the first. NextTimestamp returns the following ones. These timestamps come from the same logical
// clock as those of totally ordered frames, so the two are comparable. now is the fabric's clock in
// nanoseconds.
func (c *Core) UnorderedTimestamps(now int64, n int) fabric.Timestamp {
	first := tick(c.clock, c.readClock(now))
	c.clock = first
	for ; n > 1; n-- {
		c.clock = NextTimestamp(c.clock)
	}
	return first
}

// NextTimestamp returns the timestamp that follows s in a range allocated by UnorderedTimestamps.
func NextTimestamp(s fabric.Timestamp) fabric.Timestamp { return tick(s, s.Time) }

// ObserveTimestamp advances the logical clock to the timestamp of a received frame that is not
// totally ordered. All timestamps assigned afterwards are later than s.
func (c *Core) ObserveTimestamp(s fabric.Timestamp) {
	if c.clock = maxTimestamp(c.clock, s); c.rank >= 0 && c.clock.Time > c.reservedUntil {
		c.save()
	}
}

// raisePromise advances the timestamp that this member's future frames are guaranteed to exceed. It
// follows the logical clock, but not beyond the time reserved on disk.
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

// MaxLookahead limits how far into the future a member may promise that it will send no frames, so
// that others need not wait for it. The range of timestamps that a member reserves on disk is
// always long enough to cover such a promise.
const MaxLookahead = ReservationLength / 4

// Promise guarantees that this member's future frames will have timestamps later than now plus
// ahead, where now is the fabric's clock in nanoseconds. Other members' frames up to that time then
// do not have to wait for this member, but this member's own frames get correspondingly later
// timestamps. The promise is limited by MaxLookahead and by the time reserved on disk.
//
// Promise advances the logical clock to the promised time, so later views and restarted processes
// start above a promise just as they start above an assigned timestamp.
func (c *Core) Promise(now int64, ahead time.Duration) {
	until := min(c.readClock(now)+int64(min(ahead, MaxLookahead)), c.reservedUntil)
	if c.rank >= 0 && !c.wedged && until > c.clock.Time {
		c.clock = fabric.Timestamp{Time: until}
		c.raisePromise()
		c.step()
	}
	c.save()
}

// SentLast reports whether this member sent the latest known frame of the view.
func (c *Core) SentLast() bool {
	if c.rank < 0 {
		return false
	}
	own := c.streams[c.rank].lastTimestamp
	return own != c.view.Floor && !slices.ContainsFunc(c.streams, func(s stream) bool { return own.Before(s.lastTimestamp) })
}

// SlowestMember returns the member that holds back delivery of timestamp s the most, because the
// lower bound that it has promised for its future timestamps is the lowest. It returns zero if
// every member's bound is at least s.
func (c *Core) SlowestMember(s fabric.Timestamp) (id fabric.MemberID) {
	for i := range c.streams {
		if b := c.streams[i].barrier; b.Before(s) {
			id, s = c.view.Members[i].Member, b
		}
	}
	return id
}

// AtMajority reports whether a majority of the voters has admitted this member's frame seq. If a
// majority then continues into the next view, all of its members deliver the frame (invariant O4).
// Members that are in a view change do not count, because they may have admitted the frame for a
// ballot that later fails.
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

// Barrier returns the timestamp up to which this member has received all totally ordered frames of
// the view. Those frames may be delivered in timestamp order, with ties broken by member ID. The
// barrier never decreases while this process remains a member.
func (c *Core) Barrier() fabric.Timestamp { return c.barrier }

// Safe returns the timestamp up to which every member of the view has reported receiving all
// frames. It is the minimum of the members' barriers.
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

// Received returns the number of totally ordered frames accepted from the i-th member of the view.
func (c *Core) Received(i int) uint64 { return c.streams[i].received }

// Lacks reports whether member has not yet acknowledged frame seq from origin. Both member and
// origin are indexes into View.Members.
func (c *Core) Lacks(member, origin int, seq uint64) bool {
	r := c.memberRow(member)
	return r == nil || r.received[origin] < seq
}

// Stable returns the number of frames from the i-th member of the view that all members have
// received, according to the state that they have published. The caller no longer needs to keep
// those frames for retransmission.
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

// raiseBarrier recomputes the barrier, the timestamp up to which frames can be delivered. It is the
// minimum over all members. Each member contributes the timestamp that it has promised its future
// frames will exceed, if all frames that it had sent by then have been admitted, and otherwise the
// timestamp of its last admitted frame.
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

// Repair asks the caller to send frames First through Last, inclusive, to the member To. Origin is
// the index in the view of the member that originally sent them.
type Repair struct {
	To          fabric.MemberID
	Origin      int
	First, Last uint64
}

// Repairs returns the frames that this member must send to others, either as a relay or so that all
// members have the same frames when the view ends.
func (c *Core) Repairs() []Repair {
	if c.rank < 0 {
		return nil
	}
	return append(c.forwardRepairs(), c.cutRepairs()...)
}

// forwardRepairs returns the frames missing at members for which this member is the relay.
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

// cutRepairs returns the frames that other members need before the view can end and that this
// member is responsible for sending. See isRepairer.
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

// isRepairer reports whether this member is responsible for sending origin's frames up to upTo to a
// member whose direct neighbors are hears. The original sender is responsible if it can send them,
// and otherwise the first member of the view that has them. Direct neighbors take precedence over
// other members.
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
		// This member has no direct link to the receiver, so any member that has one takes
		// precedence.
		before = len(c.view.Members)
	}
	for i := range before {
		if i != c.rank && canSend(i) {
			return false
		}
	}
	return true
}
