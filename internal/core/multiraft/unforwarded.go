package multiraft

import (
	"fmt"

	"go.etcd.io/raft/v3"
)

// proposeHere appends an entry to the log of a group with raft.Config.DisableProposalForwarding. As with
// plain raft, the entry is appended now or never. A program that sets the option may have computed the
// entry from a state that is valid only while this replica leads.
func (c *Core) proposeHere(g *group, a attempt) error {
	if g.lead != c.cfg.Self || c.leaderTerm(g) == 0 {
		return raft.ErrProposalDropped
	}

	// The core does not keep these proposals, so all uncommitted entries count as outstanding.
	if g.lastIndex+g.unobserved-g.commit >= MaxRequests {
		return fmt.Errorf("group %d: %w", g.id, ErrBusy)
	}

	a.term = g.voteTerm
	a.serial = c.nextSerial()
	c.touch(g)
	c.guard(g, func() { _ = c.accept(g, c.cfg.Self, c.cfg.Incarnation, &a) }) // Propose has checked the entry.
	if g.err != nil {
		return g.err
	}

	if appended := g.follower(c.cfg.Self).serials[a.class()] == a.serial; !appended {
		return raft.ErrProposalDropped
	}

	g.unobserved++
	c.stats.Proposals++
	return nil
}
