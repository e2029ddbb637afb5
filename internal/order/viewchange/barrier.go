package viewchange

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

	now = c.readClock(now)
	if !c.CanSend() {
		c.save() // If the reservation has run out, this renews it.
		return 0, s, ErrWedged
	}

	if c.InTurn() {
		now = c.clock.Time // The others have promised not to use the rest of this block.
	}
	c.clock = tick(c.clock, now)
	c.sent++

	// A member admits its own frame at once.
	own := &c.streams[c.rank]
	own.received = c.sent
	own.lastTimestamp = c.clock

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
		return Parked, nil // The sender has installed that view first.
	case view != c.viewID || c.rank < 0 || !c.view.contains(from):
		return Dropped, nil
	}

	i, _ := c.view.rankOf(from.Member)
	sender := &c.streams[i]
	switch {
	case seq <= sender.received:
		return Dropped, nil // duplicate
	case seq != sender.received+1 || !c.mayAdmit(i, seq):
		return Parked, nil
	case !c.marks[i].Before(s) || !sender.lastTimestamp.Before(s):
		// Later frames may have been delivered already, so this one has no place (invariant B2).
		return Dropped, fmt.Errorf("%w: frame %d of %v has timestamp %v, but must be later than %v",
			ErrTimestamp, seq, from, s, MaxTimestamp(c.marks[i], sender.lastTimestamp))
	}

	// A sender's timestamps increase, so each frame is also a promise.
	sender.received = seq
	sender.lastTimestamp = s
	if !c.isFrozen(i) {
		c.marks.Raise(i, s)
	}

	// No member can deliver the frame until this member's promise has reached it.
	if c.turns {
		s = endOfTurn(s)
	}
	c.clock = MaxTimestamp(c.clock, s)
	c.raisePromise()
	c.step()
	return Admitted, nil
}

// isFrozen reports whether a ballot that this member has promised excludes the member with rank i.
// The mark of that member then stops advancing. Frames admitted from it afterwards may turn out
// not to belong to this view, so they are not delivered until the next view is decided.
func (c *Core) isFrozen(i int) bool {
	// The first test saves the search outside of view changes.
	return c.everExcluded != 0 && c.everExcluded.has(c.configIndex(c.view.Members[i].Member))
}

// mayAdmit reports whether frame seq of the member with rank i may still be admitted in this view.
func (c *Core) mayAdmit(i int, seq uint64) bool {
	if !c.isFrozen(i) {
		return true
	}
	// An excluded member may go on sending, so admit only what is needed to complete the cut.
	return c.cut != nil && seq <= c.cut[i]
}

// raisePromise advances this member's promise to the logical clock.
func (c *Core) raisePromise() {
	// A wedged member's promise is final, because the next view's floor is derived from it.
	if c.rank < 0 || c.wedged {
		return
	}

	// After a restart, only the reservation is left to show what was promised.
	p := c.clock
	if p.Time > c.reservedUntil {
		p = fabric.Timestamp{Time: c.reservedUntil, Logical: math.MaxUint32}
	}

	c.promise = MaxTimestamp(c.promise, p)
	c.marks.Raise(c.rank, c.promise)
}

// maxLookahead limits how far a promise may be ahead of the clock. A reservation that is renewed on
// time always covers such a promise.
const maxLookahead = ReservationLength / 4

// Promise guarantees that this member's future frames will have timestamps later than now plus
// ahead, where now is the fabric's clock in nanoseconds. Other members' frames up to that time then
// do not have to wait for this member, but this member's own frames get correspondingly later
// timestamps. ahead is capped at a quarter of ReservationLength, and the promise at the reservation.
//
// Promise advances the logical clock to the promised time, so later views and restarted processes
// start above a promise just as they start above an assigned timestamp.
func (c *Core) Promise(now int64, ahead time.Duration) {
	// Measure from the fabric's clock. If members measured from their logical clocks, they would push
	// each other ahead without limit.
	now = c.readClock(now)
	ahead = min(ahead, maxLookahead)
	until := min(now+int64(ahead), c.reservedUntil)

	// With turns, a promise that follows the clock would end the turn of its own member.
	mayPromise := c.rank >= 0 && !c.wedged && !c.turns
	if mayPromise && until > c.clock.Time {
		c.clock = fabric.Timestamp{Time: until}
		c.raisePromise()
		c.step()
	}

	// The reservation may be due for renewal even if the promise did not move.
	c.save()
}

// SentLast reports whether this member sent the latest known frame of the view.
func (c *Core) SentLast() bool {
	if c.rank < 0 {
		return false
	}

	own := c.streams[c.rank].lastTimestamp
	if own == c.view.Floor {
		return false // This member has sent nothing in this view.
	}
	return !slices.ContainsFunc(c.streams, func(s stream) bool { return own.Before(s.lastTimestamp) })
}

// SlowestMember returns the member that holds back delivery of timestamp s the most, because its
// promise is the lowest. It returns zero if every member's promise is at least s.
func (c *Core) SlowestMember(s fabric.Timestamp) fabric.MemberID {
	if len(c.marks) == 0 {
		return 0
	}

	rank, lowest := c.marks.Lowest()
	if !lowest.Before(s) {
		return 0
	}
	return c.view.Members[rank].Member
}

// AtMajority reports whether a majority of the voters has admitted this member's frame seq. If a
// majority then continues into the next view, all of its members deliver the frame (invariant O4).
func (c *Core) AtMajority(seq uint64) bool {
	if c.rank < 0 {
		return false
	}

	return c.view.Config.Majority(func(id fabric.MemberID) bool {
		i, member := c.view.rankOf(id)
		if !member {
			return false
		}
		if i == c.rank {
			return true
		}

		// A wedged member does not count, because it may have admitted the frame for the cut of a
		// ballot that later fails.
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
			return c.view.Floor // Every member's barrier starts there.
		}
		if r.barrier.Before(safe) {
			safe = r.barrier
		}
	}
	return safe
}

// Received returns the number of totally ordered frames accepted from the i-th member of the view.
func (c *Core) Received(i int) uint64 { return c.streams[i].received }

// ReceivedBy returns the number of frames from origin that member has acknowledged. Both are indexes
// into View.Members.
func (c *Core) ReceivedBy(member, origin int) uint64 {
	if r := c.memberRow(member); r != nil {
		return r.received[origin]
	}
	return 0
}

// Lacks reports whether member has not yet acknowledged frame seq from origin. Both member and
// origin are indexes into View.Members.
func (c *Core) Lacks(member, origin int, seq uint64) bool {
	r := c.memberRow(member)
	return r == nil || r.received[origin] < seq
}

// Stable returns the number of frames from the i-th member of the view that all members have
// received, according to their rows. The caller no longer needs to keep those frames for
// retransmission.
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

// raiseBarrier recomputes the barrier, which is the lowest of the members' marks.
func (c *Core) raiseBarrier() {
	if c.rank < 0 || len(c.streams) == 0 {
		return
	}

	for i := range c.streams {
		// A row can overtake frames. Its promise covers only the frames after r.sent, so it counts
		// once all earlier ones have been admitted (invariant B2).
		if r := c.memberRow(i); r != nil && !c.isFrozen(i) && c.streams[i].received >= r.sent {
			c.marks.Raise(i, r.promise)
		}
	}

	_, least := c.marks.Lowest()
	c.barrier = MaxTimestamp(c.barrier, least)
}

// Repair asks the caller to send frames First through Last, inclusive, to the member To. Origin is
// the index in the view of the member that originally sent them.
type Repair struct {
	To     fabric.MemberID
	Origin int
	First  uint64
	Last   uint64
}

// Repairs returns the frames that this member must send to others, either as a relay or so that all
// members have the same frames when the view ends.
func (c *Core) Repairs() []Repair {
	if c.rank < 0 {
		return nil
	}
	if c.turns {
		return c.cutRepairs()
	}
	return append(c.forwardRepairs(), c.cutRepairs()...)
}

// forwardRepairs returns the frames missing at members for which this member is the relay.
func (c *Core) forwardRepairs() (repairs []Repair) {
	for _, p := range c.Forwards() {
		// The forwarding trees also span non-members, which exchange only rows.
		origin, originIsMember := c.view.rankOf(p.Origin)
		to, toIsMember := c.view.rankOf(p.To)
		if !originIsMember || !toIsMember {
			continue
		}
		if origin == c.rank || to == c.rank {
			continue
		}

		have := c.streams[origin].received
		if r := c.memberRow(to); r != nil && r.received[origin] < have {
			repairs = append(repairs, Repair{To: p.To, Origin: origin, First: r.received[origin] + 1, Last: have})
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
			continue // This member is waiting for these frames itself.
		}

		for _, m := range c.view.Members {
			r := c.ballotRow(m.Member)
			if r == nil || r.received[origin] >= upTo {
				continue
			}
			if c.isRepairer(origin, upTo, r.hears) {
				first := r.received[origin] + 1
				repairs = append(repairs, Repair{To: m.Member, Origin: origin, First: first, Last: upTo})
			}
		}
	}
	return repairs
}

// CutRepairsFor returns all frames of the cut that this member could send to a member that lacks them, whether or
// not it is responsible for that.
func (c *Core) CutRepairsFor(to fabric.MemberID) (repairs []Repair) {
	r := c.ballotRow(to)
	if c.rank < 0 || r == nil {
		return nil
	}

	for origin, upTo := range c.cut {
		last := min(upTo, c.streams[origin].received)
		isAccepted := origin == c.rank || c.AcceptsForwarded(c.view.Members[origin].Member)
		if isAccepted && r.received[origin] < last {
			repairs = append(repairs, Repair{To: to, Origin: origin, First: r.received[origin] + 1, Last: last})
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
	if !c.AcceptsForwarded(c.view.Members[origin].Member) {
		return false
	}

	canSend := func(i int) bool {
		id := c.view.Members[i].Member
		r := c.ballotRow(id)
		return r != nil && r.received[origin] >= upTo && hears.has(c.configIndex(id))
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
