package multiraft

import (
	"fmt"

	"github.com/raftdv/dv/internal/core/election"
)

// checkTerm returns an error if the group cannot have reached a term that a peer has sent.
func (c *Core) checkTerm(g *group, term uint64) error {
	ceiling := election.TermCeiling{SinceEpoch: c.cfg.ClockOrigin + c.now, Uptime: c.now, StartTerm: g.startTerm}
	if ceiling.Admits(term) {
		return nil
	}
	return fmt.Errorf("received the term %d, which no group can have reached: check the sender", term)
}

// checkStatusTerms is checkTerm for a status. A candidate skips to the highest term in the statuses that it has.
func (c *Core) checkStatusTerms(g *group, s *status) error {
	// Without a log, the term only says that the sender does not lead; see disclaim.
	if s.lastIndex == 0 {
		return c.checkTerm(g, s.final.term)
	}
	return c.checkTerm(g, max(s.term, s.lastTerm, s.final.term))
}
