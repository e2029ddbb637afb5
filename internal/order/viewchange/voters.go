package viewchange

import (
	"slices"

	"github.com/raftdv/dv/fabric"
)

// This file serves groups that decide their own voters, and so do not set Settings.ExternalConfig. All views
// of such a group have one origin, which identifies the group.

// IsForeign reports whether a view belongs to another group.
func (c *Core) IsForeign(id ViewID) bool {
	return !c.externalConfig && id.Origin != c.viewID.Origin
}

// ProposeVoters asks for a successor of the current view with the given voters, which must be a valid
// configuration. An empty list withdraws the request.
//
// Unlike SetConfig, the request binds nobody. It ends with the current view, and the next view has the old
// voters if another member's ballot wins, or if the new ones could not form a view. A withdrawn request can
// still take effect if a voter has accepted it.
func (c *Core) ProposeVoters(voters []fabric.MemberID) {
	c.proposed = nil
	c.insists = false
	if len(voters) > 0 {
		cfg := Config{Epoch: c.view.Config.Epoch + 1, Voters: voters}
		c.proposed = new(cfg.sorted())
	}
	c.updatePeers()
	c.step()
}

// EndView asks for a successor of the current view, even if that will have the same members.
func (c *Core) EndView() {
	c.endsView = true
	c.revision++
}

// SetInsists sets whether this member defends its request of ProposeVoters against the ballots of the others, which
// do not know of the request. While it does, it answers a ballot that excludes nobody with a higher one. Such a ballot
// needs the promise of every member of the view, so it cannot create a view with the old voters.
//
// The setting ends with the request. The caller must end it earlier if the view change lasts too long, and must
// ensure that only one member insists in each view (invariant V2).
func (c *Core) SetInsists(insists bool) { c.insists = insists }

// outbids reports whether this member should start a ballot instead of promising one that excludes the given members.
func (c *Core) outbids(excluded set) bool {
	if !c.insists || excluded != 0 || !c.canProposeVoters() {
		return false
	}

	// Another ballot would only repeat a value that has been accepted, and cannot both exclude members and change
	// the voters.
	exclude, _ := c.WantsChange()
	return len(c.proposals()) == 0 && len(exclude) == 0
}

// canProposeVoters reports whether there is a request of ProposeVoters, and its new voters are waiting to join.
func (c *Core) canProposeVoters() bool {
	if c.proposed == nil {
		return false
	}
	return !slices.ContainsFunc(c.proposed.Voters, func(id fabric.MemberID) bool {
		_, joins := c.joiner(id)
		return !joins && !c.view.Config.isVoter(id)
	})
}

// proposedView returns the next view with the voters of ProposeVoters, or nil if it should not be proposed.
func (c *Core) proposedView(cut []uint64) *View {
	// The caller has judged the request by the members of this view, so all of them must still be there.
	if !c.canProposeVoters() || c.excluded != 0 {
		return nil
	}
	return c.nextView(c.proposed, cut)
}

// Trust enters a view that the caller knows to be decided, unless it is out of date. Unlike Learn, it needs
// no rows, which a member does not receive if it is not a voter or does not know the present ones. The caller
// must have checked that the view is valid and belongs to the member's group.
func (c *Core) Trust(v *View) {
	if id := v.ID(); id.Replaces(c.viewID) && c.checkReported(v, id) == nil {
		c.adopt(v)
		c.step()
	}
}

// VotesLost reports whether this member must not vote, because it may have forgotten earlier votes.
func (c *Core) VotesLost() bool { return c.votesLost }

// Enroll lets a member without saved votes vote. The caller must know that no earlier process of the member
// has been a voter in the current view or a later one (invariant V1).
func (c *Core) Enroll() {
	if c.votesLost {
		c.regainVote()
		c.unsaved = true
		c.step()
	}
}

// SavedEpoch returns the epoch of the view in which this member could vote after a crash, or zero if its
// votes would count as lost.
func (c *Core) SavedEpoch() uint64 { return c.savedEpoch }

func (s *state) votingEpoch() uint64 {
	if s.votesLost {
		return 0
	}
	return s.view.Config.Epoch
}

// FoundingState returns the state to save for the only voter of a new group with the given origin. If the
// group continues the history of another, its views follow the view with the number after, and its timestamps
// are above floor. Otherwise both are zero.
func FoundingState(founder fabric.MemberID, origin, after uint64, floor fabric.Timestamp) []byte {
	v := initialView(Config{Epoch: origin, Voters: []fabric.MemberID{founder}})
	if after > 0 {
		v.Number = after
		v.Floor = floor
		v.Members = []Instance{{Member: founder, Generation: 1}} // No process has the incarnation 0.
		v.Since = []uint64{after}
	}
	return appendState(&state{view: v})
}
