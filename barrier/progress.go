package barrier

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Questions of callers that watch whether the group makes progress, and who prevents it.

// Progress counts the visible steps of the view change, ballots of others included. While it rises
// the change goes on.
func (c *Core) Progress() uint64 { return c.progress }

// Revision rises whenever the answers of WantsChange, Ballot, KnowsView, Hears, Forwards or
// Relays may have changed.
func (c *Core) Revision() uint64 { return c.revision }

// PeerProgress counts the rows in which a member showed that it received further frames, or
// something new of its view or votes. What it sends and promises does not count: a member that
// receives nothing can do that for ever.
func (c *Core) PeerProgress(id fabric.MemberID) uint64 {
	if p := c.peer(id); p != nil {
		return p.progress
	}
	return 0
}

// PeerHeartbeat is how often a member publishes its row at least, as it says itself; 0: unknown.
func (c *Core) PeerHeartbeat(id fabric.MemberID) time.Duration {
	if p := c.peer(id); p != nil && p.row != nil {
		return time.Duration(p.row.heartbeat) * time.Microsecond
	}
	return 0
}

// KnowsView reports whether a member's row shows the view that is known here.
func (c *Core) KnowsView(id fabric.MemberID) bool {
	return id == c.self.Member || c.rowOf(id) != nil
}

// Behind reports whether a member's row shows an older view than the one known here. If that lasts
// longer than rows need to tell it, send it the view (AppendView).
func (c *Core) Behind(id fabric.MemberID) bool {
	p := c.peer(id)
	return p != nil && p.row != nil && c.viewID.Replaces(p.row.view)
}

// Hears reports whether a member says that it hears another one directly.
func (c *Core) Hears(member, id fabric.MemberID) bool {
	p := c.peer(member)
	return p != nil && p.row != nil && p.row.view == c.viewID && p.row.hears.has(c.configIndex(id))
}

// Ballot returns the owner of the highest known ballot of the view; on is false if there is none.
func (c *Core) Ballot() (owner fabric.MemberID, on bool) {
	b := c.highestBallot()
	return b.owner, b != ballot{}
}

func (c *Core) highestBallot() ballot {
	best := c.votes.promised
	for _, p := range c.peers {
		if r := c.currentRow(p); r != nil && r.promised.above(best) {
			best = r.promised
		}
	}
	return best
}

// Voters are the voters of the newest known configuration, both halves of a joint one. The next
// view is made of them.
func (c *Core) Voters() (ids []fabric.MemberID) {
	cfg := c.newestConfig()
	for _, id := range cfg.ids() {
		if cfg.isVoter(id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// Peers are all other members of the view's configuration and of the newest one: the members that
// the newest one leaves out are needed until a view with it is in force. Do not modify the list.
func (c *Core) Peers() []fabric.MemberID { return c.peerIDs }

// PeersRevision rises when Peers or Config change.
func (c *Core) PeersRevision() uint64 { return c.peersRevision }

// Config is the newest known configuration.
func (c *Core) Config() Config { return c.newestConfig().sorted() }

// Blocks reports whether others wait for a member: for its promise, for it to receive frames that
// are here, or for its vote in a ballot. A member that is heard and blocks for long is stuck.
func (c *Core) Blocks(id fabric.MemberID) bool { return c.blocks(id, c.rowOf(id), c.highestBallot()) }

// Lags reports whether another member's row shows fewer frames of the k-th member of the view than
// are here, and how many it shows.
func (c *Core) Lags(id fabric.MemberID, k int) (received uint64, lags bool) {
	i, member := c.view.rankOf(id)
	if !member || c.rank < 0 || c.wedged {
		return 0, false
	}
	r := c.memberRow(i)
	if r == nil || r.received[k] >= c.streams[k].received {
		return 0, false
	}
	return r.received[k], true
}

// AnyBlocks reports whether Blocks is true of any peer.
func (c *Core) AnyBlocks() bool {
	best := c.highestBallot()
	return slices.ContainsFunc(c.peers, func(p *peer) bool { return c.blocks(p.id, c.currentRow(p), best) })
}

func (c *Core) blocks(id fabric.MemberID, r *section, best ballot) bool {
	i, member := c.view.rankOf(id)
	if best != (ballot{}) {
		if !(member && !c.excluded.has(c.configIndex(id)) || c.view.Config.isVoter(id)) {
			return false
		}
		return r == nil || r.promised != best || r.accepted != best && c.isProposed(best) || c.cut != nil && r.promised == c.votes.promised && member && c.lacksCut(r)
	}
	if !member || c.rank < 0 {
		return false
	}
	for k := range c.streams {
		switch {
		case c.streams[k].received == 0:
		case c.streams[i].barrier.Before(c.streams[k].lastTimestamp), r == nil, len(r.received) > 0 && r.received[k] < c.streams[k].received:
			return true
		}
	}
	return false
}

// lacksCut reports whether a member's row lacks frames of the cut.
func (c *Core) lacksCut(r *section) bool {
	for k, n := range r.received {
		if n < c.cut[k] {
			return true
		}
	}
	return false
}

// MissingFromCut is how many frames of the promised ballot's cut a member's row lacks. known is
// false if there is no cut, or if the member has not promised the ballot.
func (c *Core) MissingFromCut(id fabric.MemberID) (lacks uint64, known bool) {
	r := c.rowOf(id)
	if c.cut == nil || r == nil || !r.is(flagMember) || r.promised != c.votes.promised {
		return 0, false
	}
	for k, n := range r.received {
		lacks += c.cut[k] - min(n, c.cut[k])
	}
	return lacks, true
}

// isProposed reports whether anybody has accepted a value in that ballot.
func (c *Core) isProposed(b ballot) bool {
	return c.votes.accepted == b || slices.ContainsFunc(c.peers, func(p *peer) bool {
		r := c.currentRow(p)
		return r != nil && r.accepted == b
	})
}

// showsProgress reports whether the owner of s has received further frames since old, or has news
// of its view or votes.
func (s *section) showsProgress(old *section) bool {
	return s.showsViewChange(old) || !slices.Equal(s.received, old.received)
}

// showsViewChange reports whether s shows a step of the view change that old did not.
func (s *section) showsViewChange(old *section) bool {
	return s.view != old.view || s.generation != old.generation || s.flags != old.flags ||
		s.promised != old.promised || s.accepted != old.accepted || !slices.Equal(s.cut, old.cut) ||
		s.is(flagWedged) && !slices.Equal(s.received, old.received)
}
