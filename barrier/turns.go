package barrier

import (
	"slices"

	"github.com/raftdv/dv/fabric"
)

// This file contains the rules of Settings.Turns, which suit a group that usually has one sender.
//
// A turn is a block of 2^20 timestamps that have the same Time. A sender stays in its block until
// another member sends. A receiver promises to use no timestamp in the block of any frame that it
// admits. The first frame of a turn therefore waits for a row of every member, and each later one
// can be delivered on arrival. Any member takes the next turn by sending, because its clock is at the
// end of the block.
//
// The invariants do not depend on these rules. A member may always raise its own promise, and a
// sender may use any timestamp above its promise and within its reservation.

// turnMask selects the position of a timestamp within its turn. A turn must not use up all of Logical.
// After a restart of all members, Time stands still for up to ReservationLength, and every turn would
// need a disk write.
const turnMask = 1<<20 - 1

// endOfTurn returns the last timestamp of the turn that contains s.
func endOfTurn(s fabric.Timestamp) fabric.Timestamp {
	s.Logical |= turnMask
	return s
}

// InTurn reports whether this member's next frame continues the turn of its previous one. It is
// always false without Settings.Turns.
func (c *Core) InTurn() bool {
	if !c.turns || c.rank < 0 {
		return false
	}

	last := c.streams[c.rank].lastTimestamp
	hasSent := last != c.view.Floor
	overtaken := c.clock != last
	return hasSent && !overtaken && last != endOfTurn(last)
}

// Laggards returns the members to expel if this member's frame seq, with timestamp s, has made no
// progress for too long. The result is empty if every member can deliver the frame, and no member
// suspects another.
//
// The members that lack the frame are all at fault. Otherwise two members do not hear each other. It
// is enough that one of them leaves, so the result then has one element.
func (c *Core) Laggards(seq uint64, s fabric.Timestamp) (ids []fabric.MemberID) {
	var waiting fabric.MemberID
	var suspects set
	for i, m := range c.view.Members {
		if i == c.rank {
			continue
		}

		r := c.memberRow(i)
		if r == nil || r.received[c.rank] < seq {
			ids = append(ids, m.Member)
			continue
		}
		if r.barrier.Before(s) {
			waiting = m.Member
		}
		suspects |= r.suspects
	}

	if len(ids) > 0 {
		return ids
	}
	if waiting != 0 {
		return []fabric.MemberID{waiting}
	}

	// Such a pair delivers the frames of this turn. But neither member learns that the other has them,
	// so both would keep them until their memory is full.
	for i, m := range c.view.Members {
		if suspects != 0 && i != c.rank && suspects.has(c.configIndex(m.Member)) {
			return []fabric.MemberID{m.Member}
		}
	}
	return nil
}

// SetExpelled sets the members that WantsChange excludes even if no other member suspects them. They
// must also be among the suspects, which keeps them from joining again.
func (c *Core) SetExpelled(ids []fabric.MemberID) {
	c.expelled = slices.Clone(ids)
	c.revision++
}

// keepExclusions adds the members that the promised ballot excludes to exclude, unless that would
// leave no majority. Only one member knows of an expulsion, and any other may have to repeat its ballot.
func (c *Core) keepExclusions(exclude []fabric.MemberID) []fabric.MemberID {
	var all []fabric.MemberID
	for _, m := range c.view.Members {
		if c.excluded.has(c.configIndex(m.Member)) || slices.Contains(exclude, m.Member) {
			all = append(all, m.Member)
		}
	}

	remains := func(id fabric.MemberID) bool { return c.view.hasMember(id) && !slices.Contains(all, id) }
	if len(all) == len(exclude) || !c.IsMajority(remains) {
		return exclude
	}
	return all
}

// IsMajority reports whether in is true for a majority of the voters of the newest configuration.
func (c *Core) IsMajority(in func(fabric.MemberID) bool) bool {
	return c.newestConfig().majority(in)
}

// isAtOdds reports whether a member that wants to join, and a member that will remain in the view,
// do not trust each other. With turns nothing is forwarded, so the view would stall and one of the two
// would be expelled again.
func (c *Core) isAtOdds(id fabric.MemberID) bool {
	for _, m := range c.view.Members {
		if m.Member == id || c.excluded.has(c.configIndex(m.Member)) {
			continue
		}
		if !c.KnowsView(m.Member) || c.suspectedBy(id, m.Member) || c.suspectedBy(m.Member, id) {
			return true
		}
	}
	return false
}

// AcceptsForwarded reports whether the caller may pass to Frame a frame of origin that another member
// has forwarded. Such a frame can be forged. With Settings.Turns it is therefore accepted only where
// nothing else will do: during a view change that excludes its origin.
func (c *Core) AcceptsForwarded(origin fabric.MemberID) bool {
	return !c.turns || c.everExcluded.has(c.configIndex(origin))
}
