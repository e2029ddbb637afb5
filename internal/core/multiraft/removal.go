package multiraft

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
)

// A leader stops sending to a replica as soon as it has applied its removal, so that replica may never
// see the change. The other replicas tell it with an exclusion, which names a committed entry at which
// the configuration does not include the receiver. They send one in answer to whatever a host outside
// their configuration sends, and for a while after they have applied a removal.
//
// The sender may lag, and a later entry may add the host again. The receiver therefore believes an
// exclusion only if it knows of no later commit. A leader applies the entry that adds a host before it
// sends to that host, so its first append refutes all earlier exclusions. For the same reason, a replica
// that applies its own removal draws no conclusion from it.
//
// The leader's heartbeats and snapshots carry no such commit index. A replica that has a usable leader
// therefore waits for the exclusion of that leader, and any message of a leader retracts a removal that the
// program has not been told of yet. If the message was merely delayed, the response causes another exclusion.
//
// A removed replica keeps running. The voters may need its vote until they know that the removal is
// committed, so it answers their statuses, but it sends none of its own accord. Like a deleted replica,
// it resigns, and disclaims the messages of those that still follow it.

// A departure is a recent removal of another host. The removed replica may be asleep, so the exclusion
// is repeated like a resignation. If none arrives, that replica suspects this host and sends its status.
type departure struct {
	group *group
	host  fabric.MemberID
	until time.Duration
}

// setMembers changes the replica's configuration, and records the hosts that have left it.
func (c *Core) setMembers(g *group, conf *raftpb.ConfState) {
	before := slices.Concat(g.members.Voters, g.members.Outgoing, g.members.Learners)
	g.members = election.MembersOf(conf)
	g.autoLeave = conf.GetAutoLeave()

	for _, id := range before {
		if id != c.cfg.Self && !g.hasMember(id) {
			c.departed = append(c.departed, departure{group: g, host: id, until: c.now + 2*c.limits().Max})
		}
	}
}

func (c *Core) repeatExclusions() {
	c.departed = slices.DeleteFunc(c.departed, func(d departure) bool { return d.until < c.now })
	for _, d := range c.departed {
		if p := c.peer(d.host); p != nil {
			c.exclude(d.group, p)
		}
	}
}

// exclude sends an exclusion to a peer, unless that peer is a member of the group.
func (c *Core) exclude(g *group, p *peer) {
	if g.hasMember(p.id) || g.lastIndex == 0 || !p.reachable {
		return
	}

	// While the program applies a change, the configuration belongs to no known entry. The exclusion then
	// says only that this replica does not lead the peer.
	var at position
	if !g.reconfiguring {
		at = g.final
	}
	c.sendRecord(p, kindExclusion, g.id, appendUvarints(nil, at.term, at.index))
}

// receiveExclusion processes the news that the sender's configuration at an entry lacks this host.
func (c *Core) receiveExclusion(g *group, from fabric.MemberID, at position) {
	if from == g.follows {
		g.doubt = true
	}

	outdated := at.index < max(g.commit, g.leaderCommit)
	if g.lastIndex == 0 || outdated || c.hasLeader(g) {
		return
	}

	g.doubt = true
	if e := c.ensureContest(g); !e.removed {
		e.removed = true
		e.leaderlessAt = c.now
		g.notices.removed = true
		g.requests = nil // No leader accepts them.
		c.resign(g)
	}
}

// retractRemoval forgets an exclusion, because a leader treats the replica as a member.
func (g *group) retractRemoval() {
	g.notices.removed = false
	if g.election != nil {
		g.election.removed = false
	}
}

// isRemoved reports whether the replica has accepted an exclusion, and has had no leader since.
func (g *group) isRemoved() bool {
	return g.election != nil && g.election.removed
}
