package multiraft

import (
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// A replica that has lost acknowledged entries must not vote, because it could elect a leader that
// lacks them too. Plain raft notices the loss at the first heartbeat, whose commit index never exceeds
// what the follower has acknowledged, and that heartbeat arrives before an election timer fires. Here
// leaders sleep and elections start at once, so the core has to bring about the same order.

// checkHeartbeat returns an error if the current leader's heartbeat m shows that the replica's log is
// an old one. An empty replica may be the successor of a deleted one, so it is allowed to catch up.
func (g *group) checkHeartbeat(m *raftpb.Message) error {
	if m.GetCommit() <= g.lastIndex {
		return nil
	}
	if !g.abstains() {
		g.loss = Loss{Index: m.GetCommit()}
		return fmt.Errorf("the log ends at index %d, but host %v has an acknowledgement of index %d: %w",
			g.lastIndex, fabric.MemberID(m.GetFrom()), m.GetCommit(), ErrLostEntries)
	}

	g.forgottenIndex = max(g.forgottenIndex, m.GetCommit())
	m.Commit = nil // Raft would panic.
	return nil
}

// A Loss says that this host's replica of a group has lost entries. The host must save it, and pass it to
// RecallLoss whenever the group is added again. The zero value means that nothing was lost.
type Loss struct {
	// Index is a committed entry that the replica had acknowledged.
	Index uint64
	// Replaced means that an empty replica has since taken the place of that one.
	Replaced bool
}

// RecallLoss tells a replica that has just been added of a loss, and returns the loss to save from now on. If the
// replica's log is still too short, the replica stops, unless it has started empty. It then abstains until it
// has caught up.
func (c *Core) RecallLoss(id ID, loss Loss) Loss {
	g := c.byID[id]
	switch {
	case c.HasMadeUp(id, loss):
		return Loss{}
	case g.lastIndex == 0 || loss.Replaced:
		g.forgottenIndex = loss.Index
		return Loss{Index: loss.Index, Replaced: true}
	}

	g.loss = loss
	c.stop(g, fmt.Errorf("the log ends at index %d, but this host is known to have acknowledged index %d: %w",
		g.lastIndex, loss.Index, ErrLostEntries))
	return loss
}

// HasMadeUp reports whether a replica runs, and its log again reaches the entry that was lost.
func (c *Core) HasMadeUp(id ID, loss Loss) bool {
	g := c.byID[id]
	return g != nil && g.lastIndex >= loss.Index
}

// abstains reports whether the replica takes no part in elections, because it may lack entries that a
// deleted replica on this host acknowledged.
func (g *group) abstains() bool {
	return g.lastIndex == 0 || g.lastIndex < g.forgottenIndex
}

// checkFollowerLog sends a heartbeat to a replica whose log ends before a committed entry that it has
// acknowledged. Unlike raft's heartbeats, this one waits neither for a batch nor for a reachable
// majority. It is harmless if lastIndex is merely out of date.
func (c *Core) checkFollowerLog(g *group, id fabric.MemberID, lastIndex uint64) {
	if g.state != raft.StateLeader || lastIndex >= g.commit {
		return
	}

	s := g.node.Status()
	commit := min(s.Progress[uint64(id)].Match, g.commit)
	if lastIndex >= commit {
		return
	}

	c.route(g, id, record{message: &raftpb.Message{
		Type:   raftpb.MsgHeartbeat.Enum(),
		From:   new(uint64(c.cfg.Self)),
		To:     new(uint64(id)),
		Term:   new(s.GetTerm()),
		Commit: &commit,
	}})
}

// awaitsLeaderUntil returns the time until which the replica stays out of elections, because a
// voter from which it has not heard yet may be its leader.
func (c *Core) awaitsLeaderUntil(g *group, e *contest) time.Duration {
	if g.follows != 0 || g.state != raft.StateFollower {
		return 0
	}

	var until time.Duration
	for _, id := range slices.Concat(g.members.Voters, g.members.Outgoing) {
		if id != c.cfg.Self && e.reportFrom(id) == nil {
			until = g.startingUntil
		}
	}
	for _, p := range c.peers {
		if g.hasVoter(p.id) && e.reportFrom(p.id) == nil {
			until = max(until, p.awaitedUntil)
		}
	}
	return until
}
