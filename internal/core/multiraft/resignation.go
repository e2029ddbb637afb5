package multiraft

import (
	"math"
	"slices"
	"time"

	"github.com/raftdv/dv/internal/core/election"
)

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
	if g.vote == c.cfg.Self || g.hasLed {
		r := resignation{group: g.id, term: g.term, members: g.members, until: c.now + 2*c.limits().Max}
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
	s := status{term: r.term}
	payload := s.append(nil)

	members := slices.Concat(r.members.Voters, r.members.Outgoing, r.members.Learners)
	for _, p := range c.peers {
		if p.reachable && slices.Contains(members, p.id) {
			c.sendStatus(p, r.group, payload)
		}
	}
}

// disclaim tells a peer that this host, which has no log of the group or has left it, does not lead it.
// The peer may have received a delayed append after the last resignation. An empty replica also tells
// its leader which snapshots it refuses.
func (c *Core) disclaim(p *peer, id ID) {
	s := status{term: math.MaxUint64}
	if g := c.byID[id]; g != nil {
		s.final.term = g.forgottenTerm
	}
	c.sendStatus(p, id, s.append(nil))
}
