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
		return fmt.Errorf("the log ends at index %d, but host %v has an acknowledgement of index %d: %w",
			g.lastIndex, fabric.MemberID(m.GetFrom()), m.GetCommit(), ErrLostEntries)
	}

	g.forgottenIndex = max(g.forgottenIndex, m.GetCommit())
	m.Commit = nil // Raft would panic.
	return nil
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
