package barrier

import (
	"math"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// View 0 consists only of a configuration, whose voters decide the first view. A single view 0 is
// not enough in two cases:
//
//   - The members of a group that did not use views are replaced one at a time. Each new member
//     starts with a different configuration, and so with a different view 0, and no view 0 may ever
//     gather a majority.
//   - A majority of the voters that must decide the next view has been removed and stopped.
//
// With Settings.ExternalConfig, a member then moves to the view 0 of its newest configuration. The
// epoch of that configuration is the origin of all views that descend from it, and they replace the
// views of older origins (see ViewID.Replaces). At most one view is still decided for each origin
// and number (invariant V1), because each configuration has only one view 0 and a member never
// votes again in a view that it has abandoned.

// restartViews starts a new sequence of views from the newest configuration (its memberless view 0)
// if this member has no view or its view has lost its quorum, and reports whether it did. A
// restarted process may have an older configuration than its predecessor. It does not start from
// that older configuration, because it would forget its votes in the newer one.
func (c *Core) restartViews() bool {
	if !c.externalConfig || c.config.Epoch <= c.view.Config.Epoch || c.config.Epoch < c.initialVotes.view.Origin || c.viewID.Number > 0 && !c.quorumLost() {
		return false
	}
	if c.viewID.Number > 0 {
		c.abandoned = c.viewID
	}
	c.self.Generation++
	c.unsaved, c.savedVotes = true, votes{}
	// Drop the votes of the pending write. If the member returned to the view before the write
	// completed, it would publish them and then retract them.
	if s := c.saving; s != nil {
		c.saving = &saving{reservedUntil: s.reservedUntil, since: s.since}
	}
	c.install(initialView(c.config), false)
	return true
}

// regainVote lets a member that lost its disk vote again once it has rejoined a view, because it
// cannot have voted on that view's successor before the loss. It may have voted on the first view
// of any configuration, however, so it never again takes part in deciding a first view.
func (c *Core) regainVote() {
	if c.votesLost {
		c.votesLost, c.initialVotes = false, votes{view: ViewID{Origin: math.MaxUint64}}
	}
}

// isFork reports whether v is a different view with the same origin and number as the current view.
// Only a Byzantine member can cause such a fork.
func (c *Core) isFork(v ViewID) bool {
	return v.Origin == c.viewID.Origin && v.Number == c.viewID.Number && v != c.viewID
}

// quorumLost reports whether the next view can never be decided, because the view's configuration,
// the configuration of an accepted proposal, or the newest configuration has lost its majority. A
// voter is lost if it has abandoned this view, is in a conflicting view, or is in an older view and
// never voted for this one. For the first two configurations, a voter is also lost if it has been
// removed and is suspected.
func (c *Core) quorumLost() bool {
	stays := func(id fabric.MemberID) bool {
		p := c.peer(id)
		if p == nil || p.row == nil {
			return id != c.self.Member || !c.returned
		}
		abandoned := p.row.is(flagAbandoned) && (p.row.view == c.viewID || p.row.view.Origin > c.view.Config.Epoch)
		return !abandoned && !c.isFork(p.row.view) && !c.deniesView(id)
	}
	counts := func(id fabric.MemberID) bool {
		return stays(id) && (c.config.isVoter(id) || !slices.Contains(c.suspects, id))
	}
	return !c.view.Config.majority(counts) || c.votes.value != nil && !c.votes.value.Config.majority(counts) || !c.config.majority(stays)
}
