package viewchange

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

// lostDiskOrigin is the origin in Core.initialVotes of a member that once lost its disk. No epoch is
// higher, so maybeRestartViews treats the member as if it had already voted in a newer view 0.
const lostDiskOrigin = math.MaxUint64

// maybeRestartViews moves to the view 0 of the newest configuration if this member has no view or its
// view has lost its quorum, and reports whether it did.
func (c *Core) maybeRestartViews() bool {
	if !c.externalConfig || c.config.Epoch <= c.view.Config.Epoch {
		return false
	}
	// A restarted process may have an older configuration than its predecessor. If it started from
	// that one, it would forget its votes in the newer one.
	if c.config.Epoch < c.initialVotes.view.Origin {
		return false
	}

	if c.viewID.Number > 0 {
		if !c.quorumLost() {
			return false
		}
		c.abandoned = c.viewID
	}

	// Peers reject the row of an instance that goes back to a view 0, so become a new one.
	c.self.Generation++
	c.unsaved = true
	c.savedVotes = votes{}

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
		c.votesLost = false
		c.initialVotes = votes{view: ViewID{Origin: lostDiskOrigin}}
	}
}

// isFork reports whether v is a different view with the same origin and number as the current view.
// Only a Byzantine member can cause such a fork.
func (c *Core) isFork(v ViewID) bool {
	return v.Origin == c.viewID.Origin && v.Number == c.viewID.Number && v != c.viewID
}

// quorumLost reports whether the next view can never be decided, because the view's configuration,
// the configuration of an accepted value, or the newest configuration has lost its majority.
func (c *Core) quorumLost() bool {
	// A suspected voter may come back, unless it has also been removed.
	available := func(id fabric.MemberID) bool {
		gone := !c.config.isVoter(id) && slices.Contains(c.suspects, id)
		return !gone && c.supportsView(id)
	}
	if !c.view.Config.Majority(available) {
		return true
	}

	// Later ballots may have to propose an accepted value again, and then need its voters too.
	if v := c.votes.value; v != nil && !v.Config.Majority(available) {
		return true
	}
	return !c.config.Majority(c.supportsView)
}

// supportsView reports whether a voter may still vote in the current view. It does not if it has
// abandoned the view, is in a conflicting one, or is in an older one and never voted for this one.
func (c *Core) supportsView(id fabric.MemberID) bool {
	if id == c.self.Member {
		return !c.returned
	}
	p := c.peer(id)
	if !p.hasRow() {
		return true
	}

	// The flag concerns this view if the peer has returned to it, or has started over from a newer
	// configuration.
	abandoned := p.row.is(flagAbandoned) && (p.row.view == c.viewID || p.row.view.Origin > c.view.Config.Epoch)
	return !abandoned && !c.isFork(p.row.view) && !c.deniesView(id)
}
