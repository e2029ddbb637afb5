package viewchange

import (
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// When a peer reports that a view was decided, this member believes it only if the other members'
// rows are consistent with the report. A decision requires a majority of the voters, and each of
// those publishes either the value that it accepted or a later view. A single Byzantine member
// therefore cannot make others adopt a fabricated view while they can hear from another member. If
// it does mislead an isolated member, that member recovers once the Byzantine member is removed.

// maxMissedViews limits how far ahead of the current view a reported view may be. A correct group
// would need centuries to get that far, and a view number near the maximum would leave no numbers
// for later views.
const maxMissedViews = 1 << 32

// Learn processes a view that a peer reports as decided. It ignores a view that the other members'
// rows do not confirm yet, and the peer is expected to resend the view while this member is behind.
// An error wraps ErrView and means that the view cannot have been decided.
func (c *Core) Learn(v *View) error {
	if err := v.validate(); err != nil {
		return err
	}
	id := v.ID()
	if err := c.checkReported(v, id); err != nil {
		return err
	}

	switch {
	case !id.Replaces(c.viewID):
		// The report is out of date.
	case !id.Replaces(c.abandoned):
		// This member abandoned the reported view earlier and may have voted in it. It may return
		// only as a non-voter, and only if a majority of the voters is in that view and can make
		// progress without it.
		reached := func(m fabric.MemberID) bool { return c.hasReached(m, id) }
		if c.knowsConfig(&v.Config) && v.Config.Majority(reached) {
			c.adopt(v)
			c.returned = true
			c.step()
		}
	case c.mayBeDecided(v):
		c.adopt(v)
		c.step()
	case c.isNext(id) && v.PreviousHash != c.viewID.Hash:
		// This comes last, because if the rows confirm v, the local view is the fabricated one.
		return fmt.Errorf("%w: view %v cannot be the successor of view %v: it names a predecessor with hash %x",
			ErrView, id, c.viewID, v.PreviousHash)
	}
	return nil
}

// checkReported returns an error if v, which has the given ID, is unacceptable whatever the rows say.
func (c *Core) checkReported(v *View, id ViewID) error {
	missed := v.Number
	if v.Origin == c.viewID.Origin && v.Number >= c.viewID.Number {
		missed -= c.viewID.Number
	}

	switch {
	case v.Number == 0:
		return fmt.Errorf("%w: a peer reported view %v as decided, "+
			"but number 0 is reserved for the initial view, which is never voted on", ErrView, id)
	case missed > maxMissedViews:
		return fmt.Errorf("%w: a peer reported view %v as decided, but it is too far ahead of the local view %v",
			ErrView, id, c.viewID)
	case c.isFork(id):
		return fmt.Errorf("%w: a peer reported view %v as decided, but it conflicts with the decided view %v",
			ErrView, id, c.viewID)
	case c.isNext(id) && v.PreviousHash == c.viewID.Hash && len(v.Cuts) != len(c.view.Members):
		// adopt indexes the cuts of a successor by rank.
		return fmt.Errorf("%w: view %v cannot be the successor of view %v: "+
			"it has final frame counts for %d members, want %d",
			ErrView, id, c.viewID, len(v.Cuts), len(c.view.Members))
	}
	return nil
}

// isNext reports whether this member knows a decided view, and id follows it.
func (c *Core) isNext(id ViewID) bool {
	return c.viewID.Number > 0 && id.Follows(c.viewID)
}

// mayBeDecided reports whether the rows are consistent with v having been decided. Silent members
// count in favor of v.
func (c *Core) mayBeDecided(v *View) bool {
	if !c.knowsConfig(&v.Config) {
		return false
	}

	// Normally, a majority of this view's voters has voted for a successor.
	if c.view.Config.Majority(c.mayHaveLeft) {
		return true
	}

	// Those voters may have been replaced since, so also ask the others of the newest configuration.
	id := v.ID()
	others := c.config
	others.Voters = withoutMember(others.Voters, c.self.Member)
	others.Outgoing = withoutMember(others.Outgoing, c.self.Member)
	return others.Majority(func(m fabric.MemberID) bool { return c.hasReached(m, id) || c.isSilent(m) })
}

func withoutMember(ids []fabric.MemberID, id fabric.MemberID) []fabric.MemberID {
	return slices.DeleteFunc(slices.Clone(ids), func(m fabric.MemberID) bool { return m == id })
}

// mayHaveLeft reports whether a voter of this view may have accepted a successor or moved to a
// later view.
func (c *Core) mayHaveLeft(m fabric.MemberID) bool {
	if m == c.self.Member {
		return c.votesLost || c.votes.value != nil
	}
	if c.isSilent(m) {
		return true
	}

	p := c.peer(m)
	if !p.hasRow() {
		return false
	}
	accepted := p.row.view == c.viewID && p.value != nil
	return accepted || p.row.view.Replaces(c.viewID)
}

// deniesView reports whether a responsive voter is in an older view and has not voted for the
// current view.
func (c *Core) deniesView(m fabric.MemberID) bool {
	p := c.peer(m)
	if c.isSilent(m) || !p.hasRow() {
		return false
	}

	// The value is encoded against the previous view, which is gone, so any value counts as a vote.
	mayHaveVoted := c.viewID.Follows(p.row.view) && p.row.is(flagValue)
	return c.viewID.Replaces(p.row.view) && !mayHaveVoted
}

// hasReached reports whether another member has announced that it is in view v or a later one.
func (c *Core) hasReached(m fabric.MemberID, v ViewID) bool {
	p := c.peer(m)
	return p.hasRow() && (p.row.view == v || p.row.view.Replaces(v))
}

// isSilent reports whether m is another member that is suspected locally, so that its current state
// is unknown.
func (c *Core) isSilent(m fabric.MemberID) bool {
	if m == c.self.Member {
		return false
	}
	if slices.Contains(c.suspects, m) {
		return true
	}

	// A member that cannot hear a majority suspects only itself. It must trust the members that it
	// does hear, because it can reach the rest only through relays, which require a view.
	isolated := slices.Contains(c.suspects, c.self.Member)
	return isolated && !slices.Contains(c.hears, m)
}

// knowsConfig reports whether cfg is acceptable in a view. With ExternalConfig, a configuration
// newer than this member's is not acceptable until this member has applied it.
func (c *Core) knowsConfig(cfg *Config) bool {
	return !c.externalConfig || cfg.Epoch < c.config.Epoch || sameConfig(cfg, &c.config)
}
