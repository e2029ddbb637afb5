package endpoint

import (
	"maps"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// This file serves groups that decide their own voters.

// ProposeVoters asks for a view with other voters. See viewchange.Core.ProposeVoters.
func (e *Endpoint) ProposeVoters(now Instant, voters []fabric.MemberID) {
	e.setNow(now)
	e.core.barrier.ProposeVoters(voters)
	e.core.advance()
	e.deadline = now.Mono // The next Take schedules the ballot.
}

// Trust enters a decided view. See viewchange.Core.Trust.
func (e *Endpoint) Trust(now Instant, v *viewchange.View) {
	e.setNow(now)
	e.core.barrier.Trust(v)
	e.core.advance()
}

// Enroll lets a newcomer vote. See viewchange.Core.Enroll.
func (e *Endpoint) Enroll(now Instant) {
	e.setNow(now)
	e.core.barrier.Enroll()
	e.core.advance()
}

// Linked returns the sorted IDs of the peers to which the port has a link, whether or not they are members.
func (e *Endpoint) Linked() []fabric.MemberID { return slices.Sorted(maps.Keys(e.up)) }

// LinkChanges counts the calls of Link.
func (e *Endpoint) LinkChanges() uint64 { return e.linkChanges }
