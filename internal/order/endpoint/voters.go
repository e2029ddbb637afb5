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
	e.core.viewChange.ProposeVoters(voters)
	e.core.advance()
	e.deadline = now.Mono // The next Take schedules the ballot.
}

// EndView asks for a view change, which ends the backlog of frames: the members either catch up within maxCutStalls,
// or are excluded. See viewchange.Core.EndView.
func (e *Endpoint) EndView(now Instant) {
	e.setNow(now)
	e.core.viewChange.EndView()
	e.deadline = now.Mono // The next Take schedules the ballot.
}

// MaxInsistStalls is how long a member insists on its voters, in units of StallAfter. It leaves time for the promise
// of a slow member and for the repair of the cut. The member may itself be the faulty one, so the limit and the
// backoff that the other proposers reach meanwhile must together stay below MaxWaitStalls.
const MaxInsistStalls = 4

// Insist keeps the ballots of other members from defeating the request of ProposeVoters, for at most MaxInsistStalls.
// Only one member may call it in each view. See viewchange.Core.SetInsists.
func (e *Endpoint) Insist(now Instant) {
	e.setNow(now)
	e.proposer.insistsUntil = e.now.Mono + MaxInsistStalls*e.cfg.StallAfter
	e.core.viewChange.SetInsists(true)
}

// checkInsistence ends the effect of Insist when its time is over. The heartbeats are frequent enough for that.
func (e *Endpoint) checkInsistence() {
	if e.now.Mono >= e.proposer.insistsUntil {
		e.core.viewChange.SetInsists(false)
	}
}

// Trust enters a decided view. See viewchange.Core.Trust.
func (e *Endpoint) Trust(now Instant, v *viewchange.View) {
	e.setNow(now)
	e.core.viewChange.Trust(v)
	e.core.advance()
}

// Enroll lets a newcomer vote. See viewchange.Core.Enroll.
func (e *Endpoint) Enroll(now Instant) {
	e.setNow(now)
	e.core.viewChange.Enroll()
	e.core.advance()
}

// Linked returns the sorted IDs of the peers to which the port has a link, whether or not they are members.
func (e *Endpoint) Linked() []fabric.MemberID { return slices.Sorted(maps.Keys(e.up)) }

// LinkChanges counts the calls of Link.
func (e *Endpoint) LinkChanges() uint64 { return e.linkChanges }
