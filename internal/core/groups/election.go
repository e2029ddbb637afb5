package groups

import (
	"math"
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

// A status is what a replica without a usable leader tells the others.
type status struct {
	term, lastTerm, lastIndex uint64
	// nominee is the replica to which the sender is pledged, or zero. nomination is the serial number
	// that the nominee gave its nomination, or zero if the pledge is a vote.
	nominee    fabric.MemberID
	nomination uint64
	flags      uint64
	// final is the last entry that the sender has applied. It is set only if flagVoter is not.
	final position
}

// A position identifies a log entry.
type position struct{ term, index uint64 }

const (
	// flagVoter means that the sender is a voter in its own configuration, and so may campaign.
	flagVoter = 1 << iota
	// flagCandidate means that the sender is a candidate in its term, and may have won it since.
	flagCandidate
)

// append appends the fields as uvarints.
func (s *status) append(b []byte) []byte {
	return appendUvarints(b, s.term, s.lastTerm, s.lastIndex, uint64(s.nominee), s.nomination, s.flags, s.final.term, s.final.index)
}

func parseStatus(b []byte) (status, bool) {
	r := reader{b: b}
	s := status{r.uvarint(), r.uvarint(), r.uvarint(), fabric.MemberID(r.uvarint()), r.uvarint(), r.uvarint(), position{r.uvarint(), r.uvarint()}}
	return s, !r.failed
}

// standing returns the standing of a host with this status. The rank is the SplitMix64 finalizer of
// the group and the host, so each host comes first in an equal share of its groups.
func (s *status) standing(id ID, host fabric.MemberID) election.Standing {
	x := uint64(id)*0x9e3779b97f4a7c15 ^ uint64(host)*0xd1b54a32d192ed03
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return election.Standing{LastTerm: s.lastTerm, LastIndex: s.lastIndex, Rank: x ^ x>>31}
}

// A report is the latest status from another replica.
type report struct {
	status
	from fabric.MemberID
	at   time.Duration
}

// A contest is the state of a replica that has no usable leader.
type contest struct {
	reports []report

	nominee    fabric.MemberID // the replica to which this one is pledged, or zero
	nomination uint64
	pledgeTerm uint64
	pledgedAt  time.Duration
	// timeout is the time allowed for an attempt, as of the last call of elect.
	timeout    time.Duration
	campaigned bool // raft has been told to campaign for this nomination
	failures   int  // the pledges that have timed out

	winnableSince time.Duration // since when this replica could win, or never
	nominateAt    time.Duration // when it nominates itself, or never

	sent     status
	repeatAt time.Duration
	repeats  int // the times that sent has been repeated
}

func (c *Core) contest(g *group) *contest {
	if g.election == nil {
		g.election = &contest{winnableSince: never, nominateAt: never}
	}
	return g.election
}

// fences reports whether the replica ignores the leader of the given term. A leader that was elected
// with the replica's vote is not ignored.
func (e *contest) fences(term uint64) bool {
	return e != nil && e.nominee != 0 && e.nomination != 0 && term <= e.pledgeTerm
}

func (e *contest) deadline() time.Duration {
	switch {
	case e == nil:
		return never
	case e.nominee != 0:
		return min(e.repeatAt, e.pledgedAt+e.timeout)
	}
	return min(e.repeatAt, e.nominateAt)
}

func (e *contest) report(from fabric.MemberID) *report {
	if i := slices.IndexFunc(e.reports, func(r report) bool { return r.from == from }); i >= 0 {
		return &e.reports[i]
	}
	return nil
}

// peerChanged discards what the replica knows about a peer that has become reachable or unreachable.
func (e *contest) peerChanged(id fabric.MemberID) {
	e.reports = slices.DeleteFunc(e.reports, func(r report) bool { return r.from == id })
	if e.nominee == id {
		e.release()
	}
	e.repeatAt, e.repeats = 0, 0
}

func (e *contest) release() {
	e.nominee, e.nomination, e.campaigned, e.winnableSince = 0, 0, false, never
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
	return attemptTicks*c.cfg.TickInterval<<min(failures, maxBackoff) + attemptBatches*lag
}

func (c *Core) pledge(g *group, nominee fabric.MemberID, nomination uint64) {
	e := c.contest(g)
	e.nominee, e.nomination, e.pledgeTerm, e.campaigned = nominee, nomination, g.term, nomination == 0
	e.pledgedAt = c.now
}

func (c *Core) ownStatus(g *group) status {
	s := status{term: g.term, lastTerm: g.lastTerm, lastIndex: g.lastIndex}
	if e := g.election; e != nil {
		s.nominee, s.nomination = e.nominee, e.nomination
	}
	if g.hasVoter(c.cfg.Self) {
		s.flags |= flagVoter
	} else {
		s.final = g.final
	}
	if g.state == raft.StateCandidate {
		s.flags |= flagCandidate
	}
	return s
}

// hasLeader reports whether the replica has a usable leader, which may be the replica itself.
func (c *Core) hasLeader(g *group) bool {
	if g.state == raft.StateLeader {
		return g.members.Majority(c.reachable)
	}
	return g.lead != 0 && !g.doubt
}

func (c *Core) receiveStatus(g *group, from fabric.MemberID, s status) {
	if from == g.follows && (s.term > g.term || s.term == g.term && s.flags&flagCandidate == 0) {
		g.doubt = true // The leader has restarted, has stepped down or has lost its majority.
	}
	if s.lastIndex == 0 {
		return // The sender has no replica, or an empty one.
	}
	c.checkFollowerLog(g, from, s.lastIndex)
	if g.state == raft.StateLeader && g.hasMember(from) && (s.term != g.term || s.nominee != c.cfg.Self) {
		g.unconfirm(from)
	}
	if g.election == nil && c.hasLeader(g) || !c.reachable(from) {
		return
	}
	e := c.contest(g)
	if r := e.report(from); r != nil {
		r.status, r.at = s, c.now
	} else {
		e.reports = append(e.reports, report{s, from, c.now})
		e.repeatAt, e.repeats = 0, 0 // The sender may have ignored this replica's status.
	}
	if e.nominee == from && s.nominee != from && s.term >= e.pledgeTerm && (e.nomination != 0 || s.flags&flagCandidate != 0) {
		e.release()
	}
	if e.nominee == 0 && g.state != raft.StateLeader && g.commit < s.final.index && s.final.index <= g.lastIndex {
		c.learnCommit(g, from, s.final)
	}
}

// learnCommit commits the log up to an entry that another replica has applied, if the log has that
// entry. Otherwise a voter that does not know that a removal is committed could wait forever for the
// vote of the removed replica, which cannot campaign and refuses to vote if its log is longer.
func (c *Core) learnCommit(g *group, from fabric.MemberID, at position) {
	// Raft takes a commit index only from a leader. Neither call can fail for these messages.
	_ = g.node.Step(&raftpb.Message{
		Type: raftpb.MsgApp.Enum(), From: new(uint64(from)), To: new(uint64(c.cfg.Self)), Term: new(g.term),
		LogTerm: &at.term, Index: &at.index, Commit: &at.index,
	})
	_ = g.node.ForgetLeader()
}

// elect advances a group's election, or ends it if the group has a usable leader. Raft must have no
// Ready.
func (c *Core) elect(g *group) {
	if e := g.election; e != nil && e.nominee != 0 && c.now-e.pledgedAt >= c.attemptTimeout(g, e.failures) {
		e.release()
		e.failures++
	}
	if c.hasLeader(g) && !g.election.fences(g.term) {
		if g.election != nil && g.state == raft.StateLeader {
			g.tickNow()
		}
		g.election = nil
		return
	}
	e := c.contest(g)
	e.timeout = c.attemptTimeout(g, e.failures)
	if g.abstains() {
		e.repeatAt = never // The replica waits for a leader.
		return
	}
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
	if r := e.report(e.nominee); r != nil && r.nominee == r.from && r.nomination > e.nomination {
		e.release() // The nominee has begun a new attempt.
	}
	self := c.ownStatus(g)
	own := self.standing(g.id, c.cfg.Self)
	if e.nominee != 0 && (e.nominee != c.cfg.Self || e.campaigned) {
		return
	}
	var best *report
	for i := range e.reports {
		r := &e.reports[i]
		s := r.standing(g.id, r.from)
		if r.nominee != r.from || r.nomination == 0 || s.Behind(own) || e.nominee == c.cfg.Self && !s.Outranks(own) {
			continue
		}
		if c.now-r.at < e.timeout && (best == nil || s.Outranks(best.standing(g.id, best.from))) {
			best = r
		}
	}
	if best != nil {
		c.pledge(g, best.from, best.nomination)
	}
}

// nominate nominates the replica if it is free, could win, and has waited for its turn.
func (c *Core) nominate(g *group, e *contest) {
	e.nominateAt = never
	if e.nominee != 0 || g.state == raft.StateLeader || !g.hasVoter(c.cfg.Self) {
		return
	}
	self := c.ownStatus(g)
	own := self.standing(g.id, c.cfg.Self)
	if !g.members.Majority(func(id fabric.MemberID) bool {
		r := e.report(id)
		return id == c.cfg.Self || r != nil && !own.Behind(r.standing(g.id, id))
	}) {
		e.winnableSince = never
		return
	}
	e.winnableSince = min(e.winnableSince, c.now)
	var wait time.Duration
	for _, p := range c.peers {
		switch r := e.report(p.id); {
		case !p.reachable || !g.hasVoter(p.id):
		case r == nil:
			wait = max(wait, c.cfg.TickInterval)
		case r.flags&flagVoter != 0 && r.standing(g.id, p.id).Outranks(own):
			wait += e.timeout
		}
	}
	if c.now < e.winnableSince+wait {
		e.nominateAt = e.winnableSince + wait
		return
	}
	c.pledge(g, c.cfg.Self, c.nextSerial())
}

// campaign tells raft to campaign once a majority has endorsed this replica's nomination.
func (c *Core) campaign(g *group, e *contest) {
	// Raft refuses to campaign while a committed configuration change may be unapplied.
	if e.nominee != c.cfg.Self || e.campaigned || g.applied < g.commit {
		return
	}
	if !g.members.Majority(func(id fabric.MemberID) bool {
		r := e.report(id)
		return id == c.cfg.Self || r != nil && r.nominee == c.cfg.Self && r.nomination == e.nomination
	}) {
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
	e.campaigned, g.term = true, term+1
	c.stats.Elections++
	self := uint64(c.cfg.Self)
	_ = g.node.Step(&raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: &self, To: &self, Term: &term}) // It is neither local nor a response.
}

// publish sends the replica's status if it has changed or is due to be repeated. It goes to the
// voters, to the last leader, and to the replicas that have sent theirs.
func (c *Core) publish(g *group, e *contest) {
	if g.node.HasReady() {
		return // The status is about to change.
	}
	s := c.ownStatus(g)
	switch {
	case s != e.sent:
		e.sent, e.repeats = s, 0
	case c.now < e.repeatAt:
		return
	case len(e.reports) == 0:
		e.repeats++ // Nobody else wants an election, so back off.
	}
	e.repeatAt = never
	payload := s.append(make([]byte, 0, 32))
	for _, p := range c.peers {
		if p.reachable && (g.hasVoter(p.id) || p.id == g.follows || e.report(p.id) != nil || g.state == raft.StateLeader && g.hasMember(p.id)) {
			p.control = appendRecord(c.controlFrame(p, len(payload)), kindStatus, g.id, payload)
			e.repeatAt = c.now + c.cfg.TickInterval<<min(e.repeats, maxBackoff)
		}
	}
}

// A resignation is the status of a leader that RemoveGroup has stopped. Its followers may be asleep,
// so the host repeats it with every heartbeat. By the end of that time, a follower has either
// received it or has suspected the host. It remains true if the replica is added again, because
// that replica cannot lead the same term.
type resignation struct {
	group   ID
	term    uint64
	members election.Members
	until   time.Duration
}

// resign makes the followers of a replica that is being removed elect another leader. A replica that
// has stepped down, or has restarted, may still have such followers.
func (c *Core) resign(g *group) {
	if g.vote == c.cfg.Self {
		r := resignation{g.id, g.term, g.members, c.now + 2*c.limits().Max}
		c.resigned = append(c.resigned, r)
		c.sendResignation(r)
	}
}

func (c *Core) repeatResignations() {
	c.resigned = slices.DeleteFunc(c.resigned, func(r resignation) bool { return r.until < c.now })
	for _, r := range c.resigned {
		c.sendResignation(r)
	}
}

func (c *Core) sendResignation(r resignation) {
	payload := (&status{term: r.term}).append(nil)
	for _, p := range c.peers {
		if p.reachable && slices.Contains(slices.Concat(r.members.Voters, r.members.Outgoing, r.members.Learners), p.id) {
			p.control = appendRecord(c.controlFrame(p, len(payload)), kindStatus, r.group, payload)
		}
	}
}

// disclaim tells a peer that this host, which has no log of the group, does not lead it in any term.
// The peer may have received a delayed append after the last resignation.
func (c *Core) disclaim(p *peer, id ID) {
	payload := (&status{term: math.MaxUint64}).append(nil)
	p.control = appendRecord(c.controlFrame(p, len(payload)), kindStatus, id, payload)
}
