package viewchange

import (
	"cmp"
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
// After a restart of all members, Time does not advance for up to ReservationLength, and every turn
// would need a disk write.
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
// The members that lack the frame are all at fault. Otherwise the result has one element, because
// one member can hold up many, and because it is enough that one end of a cut link leaves.
func (c *Core) Laggards(seq uint64, s fabric.Timestamp) (ids []fabric.MemberID) {
	var waiting fabric.MemberID
	for i, m := range c.view.Members {
		if i == c.rank {
			continue
		}

		r := c.memberRow(i)
		if r == nil || r.received[c.rank] < seq {
			ids = append(ids, m.Member)
		} else if r.barrier.Before(s) {
			waiting = m.Member
		}
	}
	if len(ids) > 0 {
		return ids
	}

	// A pair that does not hear each other delivers the frames of a turn that was granted earlier. But
	// neither learns that the other has them, so both would keep them until their memory is full.
	if id := cmp.Or(c.SlowestMember(s), c.mostAtOdds(), waiting); id != 0 && id != c.self.Member {
		return []fabric.MemberID{id}
	}
	return nil
}

// mostAtOdds returns the other member of the view that is involved in the most suspicions among the
// other members, or zero if there are none. An accusation counts more than being accused, so that a
// member cannot have another expelled by suspecting it.
func (c *Core) mostAtOdds() (id fabric.MemberID) {
	var weights [MaxMembers]int
	for i := range c.view.Members {
		r := c.memberRow(i)
		if r == nil || r.suspects == 0 {
			continue
		}

		for k, accused := range c.view.Members {
			if k != c.rank && r.suspects.has(c.configIndex(accused.Member)) {
				weights[i] += 3
				weights[k] += 2
			}
		}
	}

	most := 0
	for i, m := range c.view.Members {
		if weights[i] > most {
			id = m.Member
			most = weights[i]
		}
	}
	return id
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
	return c.newestConfig().Majority(in)
}

// isAtOdds reports whether a member that wants to join, and a member that will remain in the view,
// do not trust each other. With turns nothing is forwarded, so the view would stall and one of the two
// would be expelled again. The result is false if no view can form without new members.
func (c *Core) isAtOdds(id fabric.MemberID) bool {
	remains := func(m fabric.MemberID) bool { return c.view.hasMember(m) && !c.excluded.has(c.configIndex(m)) }
	if !c.IsMajority(remains) {
		return false
	}

	for _, m := range c.view.Members {
		if m.Member == id || !remains(m.Member) {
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
