package multiraft

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/health"
)

// With Config.BalanceLeaders, a leader hands over to the fit voter that has the highest rank in its
// group. The rank is the hash that breaks ties in elections, so each host gets an equal share, and no
// host needs to count the leaders of another. A host with a slow disk (disk.go) hands over to the best of
// the voters that are faster, whatever its own rank.
//
// Leadership does not oscillate (M7) for these reasons:
//
//  1. A host whose disk is not slow hands over only to a higher rank, and never to a slow disk. Thus
//     there is no cycle, even if the hosts disagree about who is fit.
//  2. A host that was unreachable or slow is on probation when it returns. The probation doubles each
//     time that the host fails again soon after it.
//  3. The pause between a host's attempts to hand over one group doubles as well.

const (
	// A host has at most maxHandovers in progress. With each heartbeat it examines scanPerBeat
	// groups, and begins at most handoversPerBeat.
	maxHandovers     = 128
	handoversPerBeat = 32
	scanPerBeat      = 1024

	// A probation, and the pause after an attempt, double from minPause to maxPause. They start again when
	// calmAfter has passed since the last one ended.
	minPause  = 2 * time.Second
	maxPause  = time.Minute
	calmAfter = 2 * time.Minute

	// slowAfter is how long a peer must have been much faster before a disk counts as slow.
	slowAfter = 2 * time.Second
	// clearFactor is the smallest ratio between the durations of writes that counts as a difference.
	clearFactor = health.SlowFactor / 2
	// writeMemory is how long a write says something about its disk.
	writeMemory = 5 * time.Second
	// maxBalanceWrite is the duration of a write above which leadership is not moved merely for balance. A
	// handover delays the group's requests by about five writes.
	maxBalanceWrite = 200 * time.Millisecond
)

// handoverContext marks the MsgTimeoutNow of a handover, to tell it from a transfer by the program.
const handoverContext = "b"

// A pause is a waiting time that grows while it is needed often.
type pause struct {
	length time.Duration
	until  time.Duration
}

// begin begins the pause anew. It is twice as long as the last one, if that has ended recently.
func (p *pause) begin(now time.Duration) {
	switch {
	case p.length == 0 || now >= p.until+calmAfter:
		p.length = minPause
	case now >= p.until:
		p.length = min(2*p.length, maxPause)
	}
	p.until = now + p.length
}

// fitness is what a host knows about a peer's ability to lead.
type fitness struct {
	hostReport
	wroteAt   time.Duration // when a report last showed a new write
	fit       bool          // the peer is reachable, and has reported since then that its disk is not slow
	probation pause
}

func (f *fitness) set(now time.Duration, fit bool) {
	if fit && !f.fit {
		f.probation.begin(now)
	}
	f.fit = fit
}

// A handover is a transfer of leadership that the core has decided on. Raft accepts no proposals during a
// transfer, so the successor must first confirm the commit index. That shows that its replica runs and
// has caught up, which a sleeping leader cannot know otherwise.
type handover struct {
	term uint64
	to   fabric.MemberID
	// commit is the index that the successor must confirm, and confirmBy is when the leader gives up.
	commit    uint64
	confirmBy time.Duration
	begun     bool // raft has been told to transfer
}

// balance advances the handovers, and begins further ones. It is called with each heartbeat.
func (c *Core) balance() {
	c.sendHostReports()

	c.handovers = slices.DeleteFunc(c.handovers, func(g *group) bool {
		if ended := c.advanceHandover(g, g.handover); ended {
			g.handover = nil
			c.touch(g)
		}
		return g.handover == nil
	})

	limit := min(len(c.handovers)+handoversPerBeat, maxHandovers)
	for range min(len(c.groups), scanPerBeat) {
		if len(c.handovers) == limit {
			return
		}

		c.scanned = (c.scanned + 1) % len(c.groups)
		c.considerHandover(c.groups[c.scanned])
	}
}

// considerHandover begins a handover if the replica leads and another should.
func (c *Core) considerHandover(g *group) {
	if g.state != raft.StateLeader || g.handover != nil || c.now < g.handoverPause.until {
		return
	}
	to := c.successor(g)
	if to == 0 {
		return
	}

	g.handoverPause.begin(c.now)
	g.unconfirm(to)
	c.touch(g)
	c.handovers = append(c.handovers, g)
	g.handover = &handover{
		term:      g.term,
		to:        to,
		commit:    g.commit,
		confirmBy: c.now + c.attemptTimeout(g, 1),
	}
}

// handsOver reports whether raft refuses proposals because of a handover. The host's own requests then
// wait for the next leader. An attempt in this term could not be retried if a snapshot overtook it,
// which is likely on a slow disk.
func (g *group) handsOver() bool {
	return g.handover != nil && g.handover.begun && g.handover.term == g.voteTerm
}

// advanceHandover takes the next step of a handover, and reports whether it has ended.
func (c *Core) advanceHandover(g *group, h *handover) (ended bool) {
	if g.removed || !g.leadsTerm(h.term) {
		return true
	}
	transferee := fabric.MemberID(g.node.BasicStatus().LeadTransferee)

	if h.begun {
		if transferee == h.to && !c.reachable(h.to) {
			// A transfer to the leader itself cancels the current one, and so lets proposals in again.
			c.transfer(g, c.cfg.Self)
			return true
		}
		return transferee != h.to
	}

	if transferee != 0 || c.successor(g) != h.to {
		return true
	}
	if g.follower(h.to).commit < h.commit {
		return c.now >= h.confirmBy
	}

	h.begun = true
	c.stats.Handovers++
	c.transfer(g, h.to)
	return false
}

// transfer tells raft to transfer a group's leadership.
func (c *Core) transfer(g *group, to fabric.MemberID) {
	c.touch(g)
	c.guard(g, func() { g.node.TransferLeader(uint64(to)) })
}

// successor returns the host to which a leader should hand over now, or zero.
func (c *Core) successor(g *group) fabric.MemberID {
	established := g.leadsTerm(g.final.term) && g.election == nil && len(g.members.Outgoing) == 0
	slow := c.disk.slow()
	if !established || (g.pinnedTerm == g.term && !slow) {
		return 0
	}

	var best *peer
	var bestRank uint64
	if !slow {
		bestRank = rank(g.id, c.cfg.Self)
	}
	for _, id := range g.members.Voters {
		r := rank(g.id, id)
		if r <= bestRank {
			continue
		}
		if p := c.peer(id); p != nil && c.canTakeOver(g, p) {
			best = p
			bestRank = r
		}
	}

	if best == nil || (!slow && !c.isGoodTimeFor(g, best)) {
		return 0
	}
	return best.id
}

// canTakeOver reports whether a peer would serve the group at least as well as this host.
func (c *Core) canTakeOver(g *group, p *peer) bool {
	f := &p.fitness
	if !f.fit || c.now < f.probation.until {
		return false
	}
	if c.disk.slow() && !p.outpaces(c.disk.best(), clearFactor) {
		return false
	}

	// A successor that lacks a link could lose its election, or cut off a follower.
	cutsOff := func(q *peer) bool {
		return q != p && q.reachable && g.hasMember(q.id) && !slices.Contains(f.reaches, q.id)
	}
	return !slices.ContainsFunc(c.peers, cutsOff)
}

// isGoodTimeFor reports whether a handover to a peer would be brief, and would not slow down the group.
// The peer's disk may be slow without having been found so yet.
func (c *Core) isGoodTimeFor(g *group, p *peer) bool {
	// A new leader would have to send the snapshot from its start.
	if slices.ContainsFunc(c.transfers, func(t *Transfer) bool { return t.group == g }) {
		return false
	}

	own := c.writeTime()
	theirs := p.fitness.writeTime
	slower := theirs >= health.SlowSync && theirs >= clearFactor*own
	return max(own, theirs) <= maxBalanceWrite && !slower
}

// markHandover marks a leader's MsgTimeoutNow if it belongs to a handover.
func (g *group) markHandover(m *raftpb.Message) {
	if g.handsOver() && uint64(g.handover.to) == m.GetTo() {
		m.Context = []byte(handoverContext)
	}
}

// noteTransfer processes a leader's MsgTimeoutNow. Leadership that the program has placed here stays for
// the term that the replica is about to win, unless the disk becomes slow.
func (g *group) noteTransfer(m *raftpb.Message) {
	if string(m.GetContext()) != handoverContext {
		g.pinnedTerm = m.GetTerm() + 1
	}
}
