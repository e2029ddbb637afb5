package simulate

import (
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
)

// givenUp finds the elections that arbiters leave to raft's timers. It identifies an election by the term of
// the last leader that the arbiter knows, because a distant arbiter may give up after the winner has been elected.
type givenUp struct {
	led     map[fabric.MemberID]uint64 // the term of the last leader that each member knows
	counted map[uint64]bool
}

func (g *givenUp) init() {
	g.led = map[fabric.MemberID]uint64{}
	g.counted = map[uint64]bool{}
}

// event records an event of n's arbiter.
func (g *givenUp) event(n *node, e *election.Event) {
	if e.Kind == election.EventElected {
		g.led[n.m.id] = e.Term
	}

	term := g.led[n.m.id]
	if !givesUp(e) || g.counted[term] {
		return
	}
	g.counted[term] = true
	n.c.report.GaveUp++
}

// givesUp reports whether an arbiter leaves the election to raft's timers with this event.
func givesUp(e *election.Event) bool {
	if e.Kind == election.EventAbstained {
		return e.Reason == election.ReasonSlowCampaign || e.Reason == election.ReasonBackingOff
	}
	return e.Kind == election.EventGaveUp
}
