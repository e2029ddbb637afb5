package barrier

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// Promises have to outlive the process that made them. When all that decide a view have restarted,
// its floor still has to be above every barrier that the members it leaves out may have passed
// (B1). So a member promises and stamps nothing beyond its lease: a reading of the fabric's clock
// that is on stable storage. The lease is renewed long before it ends. If the disk is slower than
// that, promises and stamps wait. docs/decisions/0004-views.md has the argument.

// ReservationLength is how far ahead of the clock a lease reaches. Disk pauses of up to half of it go
// unnoticed. When all members restart, stamps may jump ahead by all of it.
const ReservationLength = time.Minute

const reservationNanos = int64(ReservationLength)

// readClock takes a reading of the fabric's clock and returns what this member may use of it: a
// member of the view does not get beyond its lease.
func (c *Core) readClock(now int64) int64 {
	c.now = max(c.now, now)
	if c.rank >= 0 {
		return min(now, c.reservedUntil)
	}
	return now
}

// SetNow takes a reading of the fabric's clock when nothing is stamped. Waits for this member's
// disk are timed by it.
func (c *Core) SetNow(now int64) { c.now = max(c.now, now) }

// CanSend reports whether an agreed frame can be stamped now: this instance is a member of the
// view, the view is not changing, and the lease covers the next stamp and the present.
func (c *Core) CanSend() bool {
	return c.rank >= 0 && !c.wedged && max(c.now, tick(c.clock, 0).Time) <= c.reservedUntil
}

// DiskStalled reports whether the disk has not answered for half a lease. Such a member holds up
// all others, so it should suspect itself until that is over.
func (c *Core) DiskStalled() bool {
	return c.saving != nil && c.now-c.saving.since >= reservationNanos/2
}

// PriorReservation is the latest time that an earlier process of this member can have promised; 0: there
// was none. The clock may have been set back since. If the group went on without that process, and
// did not get so far, it is the group's time: the rest was that process's clock alone.
func (c *Core) PriorReservation() int64 { return min(c.priorReservation, c.highestTimestamp().Time) }

// needsReservation reports whether this member needs a lease: it is in the view, or in the next one that
// it has accepted. Others do without, so that a wrong clock leaves no trace on their disks.
func (c *Core) needsReservation() bool {
	return c.rank >= 0 || c.votes.value != nil && c.votes.value.contains(c.self)
}

// reservationDue reports whether the lease has to be renewed: half of it is over, or somebody's clock is
// that far ahead of this one.
func (c *Core) reservationDue() bool {
	return c.rank >= 0 && (c.reservedUntil < c.reservationFor(reservationNanos/2) || c.reservedUntil < c.clock.Time)
}

// nextReservation is the lease to save next. It also covers the floor of an accepted view.
func (c *Core) nextReservation() int64 {
	if !c.needsReservation() {
		return c.reservedUntil
	}
	n := max(c.reservedUntil, c.reservationFor(reservationNanos), c.clock.Time)
	if c.votes.value != nil {
		n = max(n, c.votes.value.Floor.Time)
	}
	return n
}

// reservationFor is the lease that covers the given time to come, in nanoseconds.
//
// Stamps may be far ahead of this member's clock for two reasons: another clock is ahead, or a
// lease outlived its owner and set the floor. In the second case they do not advance by themselves.
// So the first time that they are above the view's floor the lease covers just them (farAhead), and
// only if they rise further also the time after them. Otherwise each restart of the whole group
// would push them further ahead.
func (c *Core) reservationFor(ahead int64) int64 {
	n := c.now + ahead
	if c.farAhead > c.view.Floor.Time && c.clock.Time > c.farAhead {
		n = max(n, c.clock.Time+ahead)
	}
	return n
}

// highestTimestamp is this member's part in the next view's floor: its stamps and promises. If an
// earlier instance was a member of the view, it includes what that one's process may have promised,
// of which only the lease is left.
func (c *Core) highestTimestamp() fabric.Timestamp {
	if _, was := c.view.rankOf(c.self.Member); c.rank >= 0 || !was || c.priorReservation == 0 {
		return c.clock
	}
	return maxTimestamp(c.clock, fabric.Timestamp{Time: c.priorReservation + 1})
}

// nextFloor is the floor of the next view. It must not be below any barrier that anybody can have
// passed in this one, and nobody passes more than each member of the view has promised. So it is
// enough to have one instance that is a member and has promised the ballot, since it promises
// nothing more here.
//
// If all members have restarted there is none, and the leases count: a majority of the voters has
// promised the ballot, and a majority were members, so somebody was both and still has its lease.
func (c *Core) nextFloor() fabric.Timestamp {
	alive := c.rank >= 0
	members, others := maxTimestamp(c.view.Floor, c.clock), c.highestTimestamp()
	for _, p := range c.peers {
		switch r := c.currentRow(p); {
		case r == nil || r.promised != c.votes.promised:
		case r.is(flagMember):
			alive, members = true, maxTimestamp(members, r.highest)
		default:
			others = maxTimestamp(others, r.highest)
		}
	}
	if alive {
		return members
	}
	return maxTimestamp(members, others)
}
