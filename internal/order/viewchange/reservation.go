package viewchange

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// A member's promise is a timestamp that all its future frames will exceed. Promises must outlive
// the process that made them. Even if all members that decide a view have restarted, the view's
// timestamps must start above every timestamp up to which an excluded member may have delivered
// (invariant B1). A member therefore never promises or assigns a timestamp beyond its reservation,
// which is a time on the fabric's clock that it has written to stable storage. The reservation is
// renewed long before it runs out. If the disk is too slow for that, promises and new frames wait.
// See docs/design/order.md#views for the proof.

// ReservationLength is how far ahead of the clock a member reserves timestamps on stable storage.
// Disk stalls of up to half this time have no effect. When all members restart, timestamps may jump
// ahead by this much.
const ReservationLength = time.Minute

const reservationNanos = int64(ReservationLength)

// readClock records a reading of the fabric's clock and returns it. For a member of the view, the
// result is capped at the reservation.
func (c *Core) readClock(now int64) int64 {
	c.now = max(c.now, now)
	if c.rank >= 0 {
		return min(now, c.reservedUntil)
	}
	return now
}

// SetNow records a reading of the fabric's clock without assigning a timestamp. DiskStalled
// measures time by these readings.
func (c *Core) SetNow(now int64) {
	c.now = max(c.now, now)
}

// CanSend reports whether AssignTimestamp would succeed. That requires this member to belong to a
// view that is not changing. Its reservation must also cover both the current time and the next
// timestamp.
func (c *Core) CanSend() bool {
	if c.rank < 0 || c.wedged {
		return false
	}
	next := tick(c.clock, 0)
	return max(c.now, next.Time) <= c.reservedUntil
}

// DiskStalled reports whether a write to stable storage has been pending for half of
// ReservationLength. A member in that state blocks all others, so the caller should make it suspect
// itself until the write completes.
func (c *Core) DiskStalled() bool {
	return c.saving != nil && c.now-c.saving.since >= reservationNanos/2
}

// PriorReservation returns the latest timestamp that an earlier process of this member may have
// used or promised to skip, or zero if there was no such process. It can be later than the current
// time if the clock has been set back. If the group continued without that process and did not
// reach that time, the result is the group's time instead, because the excess came only from that
// process's clock.
func (c *Core) PriorReservation() int64 {
	return min(c.priorReservation, c.highestTimestamp().Time)
}

// needsReservation reports whether this instance must reserve timestamps on disk, which is the case
// if it is a member of the current view or of a successor that it has accepted. Other instances
// reserve nothing, so that a wrong clock is not recorded on their disks.
func (c *Core) needsReservation() bool {
	joining := c.rank < 0 && c.votes.value != nil && c.votes.value.contains(c.self)
	return c.rank >= 0 || joining
}

// reservationDue reports whether the reservation must be extended.
func (c *Core) reservationDue() bool {
	if c.rank < 0 {
		return false
	}

	halfUsed := c.reservedUntil < c.reservationFor(reservationNanos/2)
	overtaken := c.reservedUntil < tick(c.clock, 0).Time // by another member's timestamps or turns
	return halfUsed || overtaken
}

// nextReservation returns the reservation for the next disk write.
func (c *Core) nextReservation() int64 {
	if !c.needsReservation() {
		return c.reservedUntil
	}

	n := max(c.reservedUntil, c.reservationFor(reservationNanos), tick(c.clock, 0).Time)
	if c.votes.value != nil {
		// Entering the accepted view will raise the promise to its floor without waiting for the disk.
		n = max(n, c.votes.value.Floor.Time)
	}
	return n
}

// reservationFor returns the time up to which timestamps must be reserved on disk to last for the
// next ahead nanoseconds.
//
// Timestamps can be far ahead of the local clock for two reasons. Another member's clock may be
// ahead, in which case they keep advancing. Or the view may have started at the end of a restarted
// member's reservation, in which case they stall until real time catches up. The first time
// that such timestamps are seen in a view, only their current value is reserved and recorded in
// farAhead. More is reserved only if they advance further. Otherwise every restart of the whole
// group would push timestamps further ahead.
func (c *Core) reservationFor(ahead int64) int64 {
	n := c.now + ahead
	if c.wasFarAhead() && c.clock.Time > c.farAhead {
		n = max(n, c.clock.Time+ahead)
	}
	return n
}

// wasFarAhead reports whether farAhead was recorded in the current view.
func (c *Core) wasFarAhead() bool {
	return c.farAhead > c.view.Floor.Time
}

// highestTimestamp returns the highest timestamp that this member has used, seen or promised, above
// which the next view must start.
func (c *Core) highestTimestamp() fabric.Timestamp {
	replaced := c.rank < 0 && c.view.hasMember(c.self.Member)
	if !replaced || c.priorReservation == 0 {
		return c.clock
	}

	// An earlier instance of this member belongs to the view, and may have promised anything within
	// its reservation. One more nanosecond covers all logical counters of the last one.
	return MaxTimestamp(c.clock, fabric.Timestamp{Time: c.priorReservation + 1})
}

// nextFloor returns the floor of the next view. It must not be below any barrier of this view, and no
// member's barrier passes any other member's promise. It is therefore enough that one member of the
// view has joined the ballot, because that member is wedged and its promise is final.
//
// If all members have restarted, there is no such instance, and the timestamps that they reserved
// on disk are used instead. A majority of the voters has joined the ballot and a majority were
// members, so at least one voter is in both sets and still has its reservation.
func (c *Core) nextFloor() fabric.Timestamp {
	anyMember := c.rank >= 0
	members := MaxTimestamp(c.view.Floor, c.clock)
	others := c.highestTimestamp()

	for _, p := range c.peers {
		r := c.currentRow(p)
		if r == nil || r.promised != c.votes.promised {
			continue
		}
		if r.is(flagMember) {
			anyMember = true
			members = MaxTimestamp(members, r.highest)
		} else {
			others = MaxTimestamp(others, r.highest)
		}
	}

	// Reservations are the last resort, because they make timestamps jump ahead of the clocks.
	if anyMember {
		return members
	}
	return MaxTimestamp(members, others)
}
