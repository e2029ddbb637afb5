package barrier

import (
	"math"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// step does everything that the last input made possible.
func (c *Core) step() {
	for c.restartViews() || c.learnFromRows() || c.promiseHighest() || c.lead() || c.accept() || c.decide() {
	}
	c.raiseBarrier()
	c.save()
}

// mayVote reports whether this member may act as an acceptor. A voter of the view's configuration
// may not while its earlier votes could be lost (V1). For a voter of only the next configuration
// lost votes do not matter, as V1 rests on the voters of the view's.
func (c *Core) mayVote() bool {
	votesHere := c.view.Config.isVoter(c.self.Member)
	return !((c.votesLost || c.returned) && votesHere) && (votesHere || c.config.isVoter(c.self.Member) || c.votesOnProposal())
}

// votesOnProposal reports whether somebody has accepted a view in whose configuration this member
// votes, although it is no longer a voter of its own configuration.
func (c *Core) votesOnProposal() bool {
	return slices.ContainsFunc(c.peers, func(p *peer) bool { return p.value != nil && p.value.Config.isVoter(c.self.Member) })
}

// learnFromRows adopts the next view if a row shows it to be decided and its value is known.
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

// proposals are all known values for the next view.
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

// promiseHighest promises the highest ballot that any row leads in this view. Only the leader's own
// row says whom the ballot leaves out.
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

// WantsChange reports whether the view should change, and whom the next one should leave out:
// members that a majority of the voters suspects, instances that have ended, and members that are
// no voters any more.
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

// newestConfig is the configuration that the next view shall have.
func (c *Core) newestConfig() *Config {
	if c.config.Epoch > c.view.Config.Epoch {
		return &c.config
	}
	return &c.view.Config
}

// suspected reports whether a majority of the voters suspects a member, each by its own
// observation, or whether the member suspects itself.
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

// joiner returns the instance of a member that could join the next view. A suspected one cannot:
// the view after that would leave it out at once.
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

// Propose starts a ballot for the next view if WantsChange says so. It reports whether it did; a
// member that may not vote does not.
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

// maxRoundSkip bounds how far the round in a member's row may be above all others in a view, so
// that one wrong row cannot use up the 32-bit rounds. Honest members need days to get so far.
const maxRoundSkip = 1 << 20

// highestRound is the highest round that any member has promised, not counting except (may be nil).
func (c *Core) highestRound(except *peer) uint32 {
	round := c.votes.promised.round
	for _, p := range c.peers {
		if r := c.currentRow(p); r != nil && p != except {
			round = max(round, r.promised.round)
		}
	}
	return round
}

// promisedBy reports whether a member has promised the ballot that is led here.
func (c *Core) promisedBy(id fabric.MemberID) bool {
	if id == c.self.Member {
		return c.savedVotes.view == c.viewID && c.savedVotes.promised == c.votes.promised
	}
	r := c.rowOf(id)
	return r != nil && r.promised == c.votes.promised
}

// lead drives this member's own ballot. Once a majority of the voters has promised it:
//
//   - If one of them had accepted a value, that value may be decided already. The one of the
//     highest ballot is proposed again.
//   - Otherwise all members that stay first have to hold the same frames. Then a new view is
//     proposed.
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
	// Without a majority of the next voters the value could neither be decided nor taken back.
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

// highestAccepted is the value accepted in the highest ballot by any of those that promised this
// one, nil if there is none.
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

// computeCut returns, for each member of the view, the most frames that any member that stays has.
// It is nil while some of those have not promised the ballot. complete: all that stay have all of
// these frames.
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

// nextView makes the next view of the members that stay and those that wait to join. It is nil if
// they are no majority of its voters.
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

// barrierOf is the barrier that a joining member has passed. It has none in this view, but may come
// from views of another origin.
func (c *Core) barrierOf(id fabric.MemberID) fabric.Timestamp {
	if id == c.self.Member {
		return c.barrier
	}
	return c.rowOf(id).barrier
}

// accept takes over the cut and the value of the promised ballot from any row that shows them. A
// value can be accepted at once: it was proposed only after all members that stay had its frames.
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

// decide adopts the next view if it is decided: accepted in one ballot by a majority of the voters
// of this view's configuration and of its own.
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
