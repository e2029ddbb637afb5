package multiraft

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
)

// An election has three exchanges before raft's own vote:
//
//  1. Each replica without a usable leader sends its status to the voters.
//  2. A voter that could win with the statuses it has, and that no other outranks, nominates itself.
//     It waits a tick for reachable voters that have sent no status, and an attempt timeout for each
//     voter that outranks it.
//  3. A replica endorses one nominee at a time, whose log must not be behind its own. The nominee
//     campaigns when a majority has endorsed it.
//
// A replica that has a usable leader takes no part, so a minority cannot depose a working leader. A
// nomination, an endorsement and a vote are all pledges. A pledge lasts until a leader is known, the
// nominee becomes unreachable or withdraws, or the attempt times out. Meanwhile the replica ignores
// the old leader, so that the logs do not change.

// A report is the latest status from another replica.
type report struct {
	status
	from fabric.MemberID
	at   time.Duration
}

// nominatesItself reports whether the sender asks for endorsements.
func (r *report) nominatesItself() bool {
	return r.nominee == r.from && r.nomination != 0
}

// A pledge is a replica's nomination of itself, its endorsement of another, or its vote.
type pledge struct {
	nominee    fabric.MemberID // zero if there is no pledge
	nomination uint64          // the serial number of the nomination, or zero for a vote
	term       uint64
	at         time.Duration
	campaigned bool // the pledge is a vote, or raft has been told to campaign for this nomination
}

func (p *pledge) given() bool { return p.nominee != 0 }

func (p *pledge) isVote() bool { return p.nomination == 0 }

// withdrawnBy reports whether r shows that the nominee has given up.
func (p *pledge) withdrawnBy(r *report) bool {
	if r.from != p.nominee || r.nominee == r.from || r.term < p.term {
		return false
	}

	// A replica that is no longer a candidate may have won with the vote.
	return !p.isVote() || r.flags&flagCandidate != 0
}

// A contest is the state of a replica that has no usable leader.
type contest struct {
	// Invariant: reports has at most one element per replica.
	reports []report

	pledge   pledge
	timeout  time.Duration // the time allowed for an attempt, as of the last call of elect
	failures int           // the pledges that have timed out

	winnableSince time.Duration // since when this replica could win, or never
	nominateAt    time.Duration // when it nominates itself, or never

	sent     status
	repeatAt time.Duration
	repeats  int // the times that sent has been repeated
	// acknowledged lists the hosts that do not need sent again (stranded.go).
	acknowledged []fabric.MemberID

	// leaderlessAt is when the program is told that there is no leader. Most elections end earlier, and so
	// need no batch for that.
	leaderlessAt time.Duration
	removed      bool // the replica has accepted an exclusion
}

// ensureContest returns the group's election, which it begins if there is none.
func (c *Core) ensureContest(g *group) *contest {
	if g.election == nil {
		g.election = &contest{
			winnableSince: never,
			nominateAt:    never,
			leaderlessAt:  c.now + min(c.attemptTimeout(g, 0), c.cfg.StallAfter),
		}
	}
	return g.election
}

// fences reports whether the replica ignores the leader of the given term. A leader that was elected
// with the replica's vote is not ignored.
func (e *contest) fences(term uint64) bool {
	if e == nil {
		return false
	}
	return e.pledge.given() && !e.pledge.isVote() && term <= e.pledge.term
}

func (e *contest) deadline() time.Duration {
	switch {
	case e == nil:
		return never
	case e.pledge.given():
		return min(e.repeatAt, e.pledge.at+e.timeout)
	}
	return min(e.repeatAt, e.nominateAt)
}

// reportFrom returns the latest report of a replica, or nil if there is none.
func (e *contest) reportFrom(from fabric.MemberID) *report {
	if i := slices.IndexFunc(e.reports, func(r report) bool { return r.from == from }); i >= 0 {
		return &e.reports[i]
	}
	return nil
}

// peerChanged discards what the replica knows about a peer that has become reachable or unreachable.
func (e *contest) peerChanged(id fabric.MemberID) {
	e.reports = slices.DeleteFunc(e.reports, func(r report) bool { return r.from == id })
	if e.pledge.nominee == id {
		e.release()
	}
	e.acknowledged = nil
	e.repeatNow()
}

// repeatNow makes the replica send its status when it next runs.
func (e *contest) repeatNow() {
	e.repeatAt = 0
	e.repeats = 0
}

// release ends the pledge. The replica then waits anew for its turn to nominate itself.
func (e *contest) release() {
	e.pledge = pledge{}
	e.winnableSince = never
}

// attemptTimeout returns the time allowed for an attempt after the given number of failed ones. Each
// step of an election waits for a batch, so the timeout depends on the slowest reachable voter.
func (c *Core) attemptTimeout(g *group, failures int) time.Duration {
	lag := c.lag()
	for _, p := range c.peers {
		if p.lag > lag && p.reachable && g.hasVoter(p.id) {
			lag = p.lag
		}
	}

	return attemptTicks*c.backoff(failures) + attemptBatches*lag
}

// backoff returns the tick interval doubled n times, but at most maxBackoff times.
func (c *Core) backoff(n int) time.Duration {
	return c.cfg.TickInterval << min(n, maxBackoff)
}

// givePledge pledges the replica to nominee. A nomination of zero records a vote.
func (c *Core) givePledge(g *group, nominee fabric.MemberID, nomination uint64) {
	c.ensureContest(g).pledge = pledge{
		nominee:    nominee,
		nomination: nomination,
		term:       g.term,
		at:         c.now,
		campaigned: nomination == 0,
	}
}

func (c *Core) ownStatus(g *group) status {
	s := status{term: g.term, lastTerm: g.lastTerm, lastIndex: g.lastIndex}
	if e := g.election; e != nil {
		s.nominee = e.pledge.nominee
		s.nomination = e.pledge.nomination
	}

	if g.hasVoter(c.cfg.Self) {
		s.flags |= flagVoter
	} else {
		// The voters may not know yet that this replica's removal is committed; see learnCommit.
		s.final = g.final
	}
	if g.state == raft.StateCandidate {
		s.flags |= flagCandidate
	}
	return s
}

func (c *Core) ownStanding(g *group) election.Standing {
	s := c.ownStatus(g)
	return s.standing(g.id, c.cfg.Self)
}

// hasLeader reports whether the replica has a usable leader, which may be the replica itself.
func (c *Core) hasLeader(g *group) bool {
	if g.state == raft.StateLeader {
		return g.members.Majority(c.reachable)
	}
	return g.lead != 0 && !g.doubt
}

// receiveStatus processes the status of another replica.
func (c *Core) receiveStatus(g *group, from fabric.MemberID, s status) {
	if from == g.follows && s.deniesLeading(g.term) {
		// The leader has restarted, has stepped down or has lost its majority.
		g.doubt = true
	}
	if s.lastIndex == 0 {
		// The sender has no replica, or an empty one.
		if g.state == raft.StateLeader && g.hasMember(from) {
			f := g.follower(from)
			f.forgottenTerm = max(f.forgottenTerm, s.final.term)
		}
		return
	}

	// A leader answers with a heartbeat, unless the status is left over from its own election.
	c.checkFollowerLog(g, from, s.lastIndex)
	electedUs := s.term == g.term && s.nominee == c.cfg.Self
	if g.state == raft.StateLeader && g.hasMember(from) && !electedUs {
		g.unconfirm(from)
	}

	// A replica with a usable leader takes no part, so a minority cannot depose that leader.
	content := g.election == nil && c.hasLeader(g)
	if content || !c.reachable(from) {
		return
	}

	e := c.ensureContest(g)
	r := report{status: s, from: from, at: c.now}
	if previous := e.reportFrom(from); previous != nil {
		*previous = r
	} else {
		e.reports = append(e.reports, r)
		// The sender may have ignored this replica's status while it still had a leader.
		e.repeatNow()
	}
	if e.pledge.withdrawnBy(&r) {
		e.release()
	}
	c.answerStranded(g, c.peer(from), s)

	commitsMore := g.commit < s.final.index && s.final.index <= g.lastIndex
	if commitsMore && !e.pledge.given() && g.state != raft.StateLeader {
		c.learnCommit(g, from, s.final)
	}
}

// learnCommit commits the log up to an entry that another replica has applied, if the log has that
// entry. Otherwise a voter that does not know that a removal is committed could wait forever for the
// vote of the removed replica, which cannot campaign and refuses to vote if its log is longer.
func (c *Core) learnCommit(g *group, from fabric.MemberID, at position) {
	// Raft takes a commit index only from a leader. Neither call can fail for these messages.
	_ = g.node.Step(&raftpb.Message{
		Type:    raftpb.MsgApp.Enum(),
		From:    new(uint64(from)),
		To:      new(uint64(c.cfg.Self)),
		Term:    new(g.term),
		LogTerm: &at.term,
		Index:   &at.index,
		Commit:  &at.index,
	})
	_ = g.node.ForgetLeader()
}

// elect advances a group's election, or ends it if the group has a usable leader. Raft must have no
// Ready.
func (c *Core) elect(g *group) {
	if e := g.election; e != nil && e.pledge.given() && c.now-e.pledge.at >= c.attemptTimeout(g, e.failures) {
		e.release()
		e.failures++
	}

	// A request for a vote may be processed after its sender has become unreachable.
	if e := g.election; e != nil && e.pledge.given() && !c.reachable(e.pledge.nominee) {
		e.release()
	}

	// The old leader may be back, but others rely on the pledge until it ends. If this replica took
	// another entry from that leader, raft could refuse its vote to the nominee that it has endorsed.
	if c.hasLeader(g) && !g.election.fences(g.term) {
		if g.election != nil && g.state == raft.StateLeader {
			// The leader has regained its majority, and its followers must hear of that.
			g.unconfirmAll()
		}
		g.election = nil
		return
	}

	e := c.ensureContest(g)
	e.timeout = c.attemptTimeout(g, e.failures)
	if g.abstains() {
		e.repeatAt = never // The replica waits for a leader.
		return
	}

	// A replica that has found a leader just stops sending its status, so reports must expire.
	lifetime := 2 * c.attemptTimeout(g, 0)
	e.reports = slices.DeleteFunc(e.reports, func(r report) bool { return c.now-r.at > lifetime })

	if until := c.awaitsLeaderUntil(g, e); c.now < until {
		e.nominateAt = until
	} else {
		c.endorse(g, e)
		c.nominate(g, e)
	}
	c.campaign(g, e)
	c.publish(g, e)
}

// endorse pledges the replica to the best of the others that have nominated themselves, if it is free
// or if that one outranks its own nomination.
func (c *Core) endorse(g *group, e *contest) {
	if r := e.reportFrom(e.pledge.nominee); r != nil && r.nominatesItself() && r.nomination > e.pledge.nomination {
		// The nominee has begun a new attempt.
		e.release()
	}

	// The only pledge that a replica may take back is its own nomination, before it campaigns.
	nominated := e.pledge.nominee == c.cfg.Self && !e.pledge.campaigned
	if e.pledge.given() && !nominated {
		return
	}

	own := c.ownStanding(g)
	var best *report
	for i := range e.reports {
		r := &e.reports[i]
		s := r.standing(g.id, r.from)
		if !r.nominatesItself() || s.Behind(own) {
			continue
		}
		if nominated && !s.Outranks(own) {
			continue
		}

		// The nomination in a report that is older than the timeout has probably expired.
		if c.now-r.at < e.timeout && (best == nil || s.Outranks(best.standing(g.id, best.from))) {
			best = r
		}
	}

	if best != nil {
		c.givePledge(g, best.from, best.nomination)
	}
}

// nominate nominates the replica if it is free, could win, and has waited for its turn.
func (c *Core) nominate(g *group, e *contest) {
	e.nominateAt = never
	if e.pledge.given() || g.state == raft.StateLeader || !g.hasVoter(c.cfg.Self) {
		return
	}

	own := c.ownStanding(g)
	winnable := g.members.Majority(func(id fabric.MemberID) bool {
		r := e.reportFrom(id)
		wouldVote := r != nil && !own.Behind(r.standing(g.id, id))
		return id == c.cfg.Self || wouldVote
	})
	if !winnable {
		e.winnableSince = never
		return
	}

	e.winnableSince = min(e.winnableSince, c.now)
	var wait time.Duration
	for _, p := range c.peers {
		if !p.reachable || !g.hasVoter(p.id) {
			continue
		}

		switch r := e.reportFrom(p.id); {
		case r == nil:
			// The voter may be about to report a better log.
			wait = max(wait, c.cfg.TickInterval)
		case r.flags&flagVoter != 0 && r.standing(g.id, p.id).Outranks(own):
			// Each better voter gets one attempt first.
			wait += e.timeout
		}
	}

	if c.now < e.winnableSince+wait {
		e.nominateAt = e.winnableSince + wait
		return
	}
	c.givePledge(g, c.cfg.Self, c.nextSerial())
}

// campaign tells raft to campaign once a majority has endorsed this replica's nomination.
func (c *Core) campaign(g *group, e *contest) {
	if e.pledge.nominee != c.cfg.Self || e.pledge.campaigned {
		return
	}
	// Raft refuses to campaign while a committed configuration change may be unapplied.
	if g.applied < g.commit {
		return
	}

	endorsed := g.members.Majority(func(id fabric.MemberID) bool {
		r := e.reportFrom(id)
		endorses := r != nil && r.nominee == c.cfg.Self && r.nomination == e.pledge.nomination
		return id == c.cfg.Self || endorses
	})
	if !endorsed {
		return
	}

	// Raft campaigns for the term after that of the message. Only a follower obeys MsgTimeoutNow, and
	// a higher term turns any replica into one.
	term := g.term
	if g.state != raft.StateFollower {
		term++
	}
	for i := range e.reports {
		term = max(term, e.reports[i].term)
	}

	e.pledge.campaigned = true
	g.term = term + 1
	c.stats.Elections++

	// Step cannot fail, because the message is neither local nor a response.
	self := uint64(c.cfg.Self)
	_ = g.node.Step(&raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: &self, To: &self, Term: &term})
}

// publish sends the replica's status if it has changed or is due to be repeated.
func (c *Core) publish(g *group, e *contest) {
	if g.node.HasReady() {
		return // The status is about to change.
	}

	s := c.ownStatus(g)
	stranded := c.isStranded(g)
	if stranded {
		s.stranded = max(e.sent.stranded, 1) // A new number is given below if the status has changed.
	}

	switch {
	case s != e.sent:
		if stranded {
			s.stranded = c.nextSerial()
		}
		e.sent = s
		e.repeats = 0
		e.acknowledged = nil
	case c.now < e.repeatAt:
		return
	case len(e.reports) == 0:
		e.repeats++ // Nobody else wants an election, so back off.
	}

	// Without a recipient, the replica sleeps until a peer becomes reachable.
	e.repeatAt = never
	payload := s.append(make([]byte, 0, 32))
	for _, p := range c.peers {
		if p.reachable && g.sendsStatusTo(p.id) {
			c.sendStatus(p, g.id, payload)
			e.repeatAt = c.now + c.backoff(e.repeats)
		}
	}
}

// sendsStatusTo reports whether a host needs the status of a replica that is in an election. The
// voters, the last leader and the replicas that have sent theirs do, unless they are stranded too.
func (g *group) sendsStatusTo(id fabric.MemberID) bool {
	e := g.election
	switch {
	case slices.Contains(e.acknowledged, id):
		return false
	case e.reportFrom(id) != nil:
		return true
	case e.removed:
		return false
	}

	// Learners must stop following a leader that has stepped down or has lost its majority.
	mayFollow := g.hasLed && g.hasMember(id)
	return g.hasVoter(id) || id == g.follows || mayFollow
}
