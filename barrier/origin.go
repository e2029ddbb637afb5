package barrier

import (
	"math"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// View 0 is a configuration and nothing else, and its voters decide the first view. That is not
// enough in two cases:
//
//   - Members replace, one after the other, those of a group that knew no views. Each of them
//     starts with another configuration, so with another view 0, and no majority of any of them
//     might ever meet.
//   - A majority of those that have to decide the next view has been removed and stopped.
//
// With Settings.ExternalConfig a member then moves on to the view 0 of its newest configuration.
// Views that began there replace those of older origins (ViewID.Replaces). V1 still holds: nobody
// votes in two view 0 of one configuration, and nobody returns to a view that it abandoned.

// restartViews moves on to the view 0 of the newest configuration if this member can do nothing
// better. A process that has just started may have an older configuration than the process before
// it. It does not go back to that one's view 0, so as not to forget votes in a newer one.
func (c *Core) restartViews() bool {
	if !c.externalConfig || c.config.Epoch <= c.view.Config.Epoch || c.config.Epoch < c.initialVotes.view.Origin || c.viewID.Number > 0 && !c.quorumLost() {
		return false
	}
	if c.viewID.Number > 0 {
		c.abandoned = c.viewID
	}
	c.self.Generation++
	c.unsaved, c.savedVotes = true, votes{}
	if s := c.saving; s != nil { // if it comes back before that write ends, it would show these votes and then take them back
		c.saving = &saving{reservedUntil: s.reservedUntil, since: s.since}
	}
	c.install(initialView(c.config), false)
	return true
}

// regainVote lets a member that lost its disk vote again, once a view contains its new instance: no
// earlier instance can have voted on the successor of that view. It can have voted in any view 0,
// though, so this member never moves to one again.
func (c *Core) regainVote() {
	if c.votesLost {
		c.votesLost, c.initialVotes = false, votes{view: ViewID{Origin: math.MaxUint64}}
	}
}

// isFork reports whether v is another view with this one's number: a member that lied led some
// there.
func (c *Core) isFork(v ViewID) bool {
	return v.Origin == c.viewID.Origin && v.Number == c.viewID.Number && v != c.viewID
}

// quorumLost reports whether the next view can never be decided, because too many voters are gone:
// of the view's configuration, of an accepted value's, or of the newest one. Gone are those that
// have abandoned this view; of the first two also those that are silent and no voters any more.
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
