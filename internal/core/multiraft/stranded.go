package multiraft

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// A replica is stranded if it has no usable leader and cannot start an election, because it does not
// reach a majority of the voters or has been removed. Another replica that does reach a majority may
// need its status, but a stranded one does not.
//
// The status of a stranded replica therefore carries a serial number. A receiver that is stranded too,
// or has no replica of the group, acknowledges that number, and the sender stops repeating the status to it.
// A replica sleeps when all its recipients have done so. It resumes when its status or the set of
// reachable peers changes, or when a recipient sends a status that is not stranded. That recipient
// repeats its status until it has a leader.

// isStranded reports whether a replica that is in an election is stranded.
func (c *Core) isStranded(g *group) bool {
	return g.isRemoved() || !g.members.Majority(c.reachable)
}

// answerStranded acknowledges a status if its sender and this replica are both stranded. The replica
// must be in an election.
func (c *Core) answerStranded(g *group, p *peer, s status) {
	e := g.election
	if s.stranded == 0 {
		if i := slices.Index(e.acknowledged, p.id); i >= 0 {
			e.acknowledged = slices.Delete(e.acknowledged, i, i+1)
			e.repeatNow()
		}
		return
	}

	if c.isStranded(g) {
		g.silencedTerm = max(g.silencedTerm, s.term)
		c.acknowledgeStranded(p, g.id, s)
	}
}

func (c *Core) acknowledgeStranded(p *peer, id ID, s status) {
	c.sendRecord(p, kindStranded, id, appendUvarints(nil, s.stranded))
}

// receiveStranded processes the acknowledgement of the status with the given serial number.
func (g *group) receiveStranded(from fabric.MemberID, serial uint64) {
	e := g.election
	if e != nil && e.sent.stranded == serial && !slices.Contains(e.acknowledged, from) {
		e.acknowledged = append(e.acknowledged, from)
	}
}

// awaitsHeartbeat reports whether the replica ignores m, which is from a leader. A stranded leader does
// not repeat a status that was acknowledged, so a delayed append or snapshot must not pass for its
// return. Heartbeats travel in order with the statuses.
func (g *group) awaitsHeartbeat(m *raftpb.Message) bool {
	silenced := m.GetTerm() <= g.silencedTerm
	heard := g.lead != 0 && !g.doubt
	return silenced && !heard && m.GetType() != raftpb.MsgHeartbeat
}
