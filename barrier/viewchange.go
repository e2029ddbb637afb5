package barrier

import (
	"math"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// step advances the protocol until no rule applies. It runs after every input.
func (c *Core) step() {
	for c.restartViews() || c.learnFromRows() || c.promiseHighest() || c.lead() || c.accept() || c.decide() {
	}
	c.raiseBarrier()
	c.save()
}

// mayVote reports whether this member may act as a Paxos acceptor. A voter of the view's
// configuration must not vote if it may have lost earlier votes, because two different successors
// could then be decided (invariant V1). Lost votes do not matter for a member that is a voter only
// in the next configuration, because uniqueness depends only on the voters of the current one.
func (c *Core) mayVote() bool {
	votesHere := c.view.Config.isVoter(c.self.Member)
	return !((c.votesLost || c.returned) && votesHere) && (votesHere || c.config.isVoter(c.self.Member) || c.votesOnProposal())
}

// votesOnProposal reports whether a peer has accepted a view in which this member is a voter. This
// member must then vote even if its newest configuration no longer lists it as a voter.
func (c *Core) votesOnProposal() bool {
	return slices.ContainsFunc(c.peers, func(p *peer) bool { return p.value != nil && p.value.Config.isVoter(c.self.Member) })
}

// learnFromRows adopts the next view if a peer's published state (its row) shows that it was
// decided and this member knows its contents.
func (c *Core) learnFromRows() bool {
	for _, p := range c.peers {
		if p.row == nil || !p.row.view.Follows(c.viewID) {
			continue
		}
		for _, v := range c.proposals() {
			if v.ID() == p.row.view && c.mayBeDecided(v) {
				c.adopt(v)
				return true
			}
		}
	}
	return false
}

// proposals returns all known accepted values for the next view.
func (c *Core) proposals() (all []*View) {
	if c.votes.value != nil {
		all = append(all, c.votes.value)
	}
	for _, p := range c.peers {
		if p.value != nil {
			all = append(all, p.value)
		}
	}
	return all
}

// promiseHighest makes a Paxos promise for the highest ballot that a peer is leading in this view,
// and reports whether it did. It considers only the state published by ballot leaders, because only
// those list the members to exclude.
func (c *Core) promiseHighest() bool {
	if !c.mayVote() {
		return false
	}
	best, excluded := c.votes.promised, set(0)
	for _, p := range c.peers {
		if r := c.currentRow(p); r != nil && r.is(flagLeads) && r.promised.above(best) {
			best, excluded = r.promised, r.excluded
		}
	}
	if best == c.votes.promised {
		return false
	}
	c.promiseTo(best, excluded)
	c.leading = false
	return true
}

func (c *Core) promiseTo(b ballot, excluded set) {
	c.votes.promised, c.excluded, c.cut = b, excluded, nil
	c.unsaved = true
	c.progress++
	c.revision++
	if c.rank >= 0 {
		c.wedged = true
		c.everExcluded |= excluded
	}
}

// WantsChange reports whether the view should change, and returns the members to exclude from the
// next one. Those are members that a majority of the voters suspects, instances that have ended,
// and members that are no longer voters.
func (c *Core) WantsChange() (exclude []fabric.MemberID, change bool) {
	if !c.mayVote() {
		return nil, false
	}
	cfg := c.newestConfig()
	change = !sameConfig(cfg, &c.view.Config)
	for _, m := range c.view.Members {
		p := c.peer(m.Member)
		ended := m.Member == c.self.Member && m != c.self || p != nil && p.row != nil && (p.instance.newer(m) || p.instance != m && p.row.view == c.viewID)
		if ended || !cfg.isVoter(m.Member) || c.suspected(m.Member) {
			exclude, change = append(exclude, m.Member), true
		}
	}
	for _, id := range cfg.ids() {
		if _, joins := c.joiner(id); joins && cfg.isVoter(id) {
			change = true
		}
	}
	return exclude, change || c.votes.promised != ballot{}
}

// newestConfig returns the configuration that the next view should have.
func (c *Core) newestConfig() *Config {
	if c.config.Epoch > c.view.Config.Epoch {
		return &c.config
	}
	return &c.view.Config
}

// suspected reports whether a member is suspected by a majority of the voters or by itself.
func (c *Core) suspected(id fabric.MemberID) bool {
	i := c.configIndex(id)
	if r := c.rowOf(id); i >= 0 && (id == c.self.Member && slices.Contains(c.suspects, id) || r != nil && r.suspects.has(i)) {
		return true
	}
	return i >= 0 && c.view.Config.majority(func(v fabric.MemberID) bool {
		if v == c.self.Member {
			return slices.Contains(c.suspects, id)
		}
		r := c.rowOf(v)
		return r != nil && r.suspects.has(i)
	})
}

// joiner returns the identity (Instance) under which a member would join the next view, and reports
// whether it can join. A suspected member cannot join, because it would immediately be excluded
// again.
func (c *Core) joiner(id fabric.MemberID) (Instance, bool) {
	if id == c.self.Member {
		return c.self, c.rank < 0 && !c.suspected(id)
	}
	p, r := c.peer(id), c.rowOf(id)
	if r == nil || r.is(flagMember) || r.suspects.has(c.configIndex(id)) || c.suspected(id) || slices.Contains(c.suspects, id) {
		return Instance{}, false
	}
	return p.instance, true
}

// Propose starts a ballot for the next view if WantsChange reports true and this member is allowed
// to vote in the current view. It reports whether it started one.
func (c *Core) Propose() bool {
	exclude, change := c.WantsChange()
	if !change {
		return false
	}
	var mask set
	for _, id := range exclude {
		if i := c.configIndex(id); i >= 0 {
			mask |= 1 << i
		}
	}
	return c.propose(mask)
}

func (c *Core) propose(exclude set) bool {
	if !c.mayVote() || !c.view.Config.isVoter(c.self.Member) {
		return false
	}
	round := c.highestRound(nil)
	if round == math.MaxUint32 {
		return false
	}
	c.promiseTo(ballot{round + 1, c.self.Member}, exclude)
	c.leading, c.nextConfig = true, *c.newestConfig()
	c.step()
	return true
}

// maxRoundSkip limits how far the Paxos round that one member announces may exceed all other rounds
// in the view, so that a single faulty member cannot exhaust the 32-bit rounds. Correct members
// would need days to get that far.
const maxRoundSkip = 1 << 20

// highestRound returns the highest Paxos round that any member other than except has promised.
// except may be nil.
func (c *Core) highestRound(except *peer) uint32 {
	round := c.votes.promised.round
	for _, p := range c.peers {
		if r := c.currentRow(p); r != nil && p != except {
			round = max(round, r.promised.round)
		}
	}
	return round
}

// promisedBy reports whether a member has durably promised the same Paxos ballot as this member.
func (c *Core) promisedBy(id fabric.MemberID) bool {
	if id == c.self.Member {
		return c.savedVotes.view == c.viewID && c.savedVotes.promised == c.votes.promised
	}
	r := c.rowOf(id)
	return r != nil && r.promised == c.votes.promised
}

// lead drives this member's own Paxos ballot once a majority of the voters has promised it:
//
//   - If one of those voters has accepted a value, that value may already be decided, so lead
//     proposes the value with the highest ballot again.
//   - Otherwise it waits until all remaining members have the same frames, and then proposes a new
//     view.
func (c *Core) lead() bool {
	if !c.leading || c.votes.accepted == c.votes.promised || !c.promisedBy(c.self.Member) || !c.view.Config.majority(c.promisedBy) {
		return false
	}
	if v := c.highestAccepted(); v != nil {
		if c.knowsConfig(&v.Config) {
			c.acceptValue(v)
		}
		return c.knowsConfig(&v.Config)
	}
	cut, complete := c.computeCut()
	if cut == nil {
		return false
	}
	if !complete {
		if slices.Equal(c.cut, cut) {
			return false
		}
		c.cut = cut
		return true
	}
	// Wait until a majority of the next configuration's voters has promised too. Otherwise the
	// proposed view could be neither decided nor withdrawn.
	if !c.nextConfig.majority(c.promisedBy) {
		return false
	}
	v := c.nextView(cut)
	if v == nil {
		return false
	}
	c.cut = cut
	c.acceptValue(v)
	return true
}

// highestAccepted returns the value with the highest ballot among the voters that promised this
// member's Paxos ballot, or nil if none has accepted a value.
func (c *Core) highestAccepted() *View {
	best, v := c.votes.accepted, c.votes.value
	for _, p := range c.peers {
		if !c.view.Config.isVoter(p.id) || !c.promisedBy(p.id) {
			continue
		}
		if r := c.currentRow(p); r.accepted.above(best) {
			best, v = r.accepted, p.value
		}
	}
	return v
}

// computeCut returns the cut, which is the number of frames of each member that belong to the
// ending view. It is the highest number that any remaining member has received. The cut is nil
// until all remaining members have promised the Paxos ballot. complete is true if all of them have
// received all of those frames.
func (c *Core) computeCut() (cut []uint64, complete bool) {
	var rows []*section
	for _, m := range c.view.Members {
		switch {
		case c.excluded.has(c.configIndex(m.Member)):
		case m == c.self:
			own := &section{}
			c.fillSection(own)
			rows = append(rows, own)
		default:
			r := c.rowOf(m.Member)
			if r == nil || !r.is(flagMember) || r.promised != c.votes.promised {
				return nil, false
			}
			rows = append(rows, r)
		}
	}
	cut = make([]uint64, len(c.view.Members))
	for _, r := range rows {
		for k, n := range r.received {
			cut[k] = max(cut[k], n)
		}
	}
	for _, r := range rows {
		if !slices.Equal(r.received, cut) {
			return cut, false
		}
	}
	return cut, true
}

// nextView builds the next view from the remaining members and those waiting to join. It returns
// nil if they do not form a majority of the next configuration's voters.
func (c *Core) nextView(cut []uint64) *View {
	v := &View{Origin: c.viewID.Origin, Number: c.viewID.Number + 1, PreviousHash: c.viewID.Hash, Config: c.nextConfig, Cuts: cut, Floor: c.nextFloor()}
	for _, id := range c.nextConfig.ids() {
		if !c.nextConfig.isVoter(id) {
			continue
		}
		if k, ok := c.view.rankOf(id); ok && !c.excluded.has(c.configIndex(id)) {
			v.Members, v.Since = append(v.Members, c.view.Members[k]), append(v.Since, c.view.Since[k])
		} else if m, ok := c.joiner(id); ok {
			v.Members, v.Since = append(v.Members, m), append(v.Since, v.Number)
			v.Floor = maxTimestamp(v.Floor, c.barrierOf(id))
		}
	}
	if v.validate() != nil {
		return nil
	}
	return v
}

// barrierOf returns the timestamp up to which a joining member has already delivered. The member
// has delivered nothing in this view, but may have in a view that descends from a different initial
// configuration.
func (c *Core) barrierOf(id fabric.MemberID) fabric.Timestamp {
	if id == c.self.Member {
		return c.barrier
	}
	return c.rowOf(id).barrier
}

// accept copies the final frame counts (the cut) or the proposed view of the promised Paxos ballot
// from any peer that has published them, and reports whether it did. A view can be accepted
// immediately, because it is proposed only after all remaining members have its frames.
func (c *Core) accept() bool {
	if c.votes.accepted == c.votes.promised || c.leading {
		return false
	}
	for _, p := range c.peers {
		r := c.currentRow(p)
		switch {
		case r == nil || r.promised != c.votes.promised:
		case r.is(flagCut) && c.cut == nil:
			c.cut = append([]uint64{}, r.cut...)
			return true
		case p.value != nil && r.accepted == c.votes.promised && c.knowsConfig(&p.value.Config):
			c.acceptValue(p.value)
			return true
		}
	}
	return false
}

func (c *Core) acceptValue(v *View) {
	c.votes.accepted, c.votes.value = c.votes.promised, v
	if slices.ContainsFunc(v.Config.ids(), func(id fabric.MemberID) bool { return id != c.self.Member && c.peer(id) == nil }) {
		c.updatePeers()
	}
	c.unsaved = true
	c.progress++
	c.revision++
}

// decide adopts the next view if majorities of both the current and the new configuration have
// accepted it in the same ballot.
func (c *Core) decide() bool {
	for _, p := range c.peers {
		if r := c.currentRow(p); r != nil && p.value != nil && c.knowsConfig(&p.value.Config) && c.chosen(r.accepted, p.value) {
			c.adopt(p.value)
			return true
		}
	}
	if d := &c.savedVotes; d.view == c.viewID && d.value != nil && c.chosen(d.accepted, d.value) {
		c.adopt(d.value)
		return true
	}
	return false
}

func (c *Core) chosen(b ballot, v *View) bool {
	accepted := func(id fabric.MemberID) bool {
		if id == c.self.Member {
			return c.savedVotes.view == c.viewID && c.savedVotes.accepted == b
		}
		r := c.rowOf(id)
		return r != nil && r.accepted == b
	}
	return c.view.Config.majority(accepted) && v.Config.majority(accepted)
}
