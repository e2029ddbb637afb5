package survey

import (
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

// leaderReason returns what the leader, or else a member that follows it, says about its placement.
func (a *Assessment) leaderReason() string {
	for _, m := range slices.Concat([]*Member{a.Member(a.Leader)}, a.Members) {
		if m == nil || m.State == nil || m.State.Placement == nil || m.State.Placement.Leader != a.Leader {
			continue
		}
		return a.ExplainPlacement(m.State.Placement)
	}
	return ""
}

// ExplainPlacement returns a clause that says why the leader leads, or that it is about to move. It returns ""
// if p does not say.
func (a *Assessment) ExplainPlacement(p *status.Placement) string {
	if p == nil || p.Leader == 0 {
		return ""
	}

	leader := a.Name(p.Leader)
	switch p.Reason {
	case status.LeaderWasChosen:
		return leader + " leads because the operator has chosen it, which lasts ten minutes"
	case status.LeaderIsBest:
		return leader + " leads because " + a.whyBest(p)
	case status.LeaderIsMoving:
		return leader + " is about to hand over to " + a.Name(p.Successor) + whyMoving(p)
	case status.LeaderIsNotPlaced:
		return leader + " is not replaced for priority or distance" + a.whyNotPlaced(p)
	}
	return ""
}

// whyNotPlaced blames a voter's version or settings only if its own state shows that. Its peers cannot tell it from
// one that is starting.
func (a *Assessment) whyNotPlaced(p *status.Placement) string {
	if p.Abstainer == 0 {
		return ", because fast elections are off"
	}

	if m := a.Member(p.Abstainer); m != nil && m.staysOutOfPlacement() {
		return ", because " + m.Label() + " runs an earlier version, or has fast elections, retry or leader-transfer off"
	}
	return " until " + a.Name(p.Abstainer) + " takes part in placing the leader"
}

func (m *Member) staysOutOfPlacement() bool {
	if m.State == nil {
		return false
	}

	e := m.State.Elections
	return m.State.Placement == nil || (e != nil && e.ConfiguredMode != "on")
}

func (a *Assessment) whyBest(p *status.Placement) string {
	own := figuresOf(p, p.Leader)
	highest := own
	hasEqual := false
	for _, f := range p.Voters {
		if f.Priority > highest.Priority {
			highest = f
		}
		hasEqual = hasEqual || (f.Member != own.Member && f.Priority == own.Priority)
	}

	switch {
	case highest.Priority > own.Priority:
		return a.Name(highest.Member) + ", which has a higher priority, is down, impaired or behind"
	case !hasEqual && len(p.Voters) > 1:
		return fmt.Sprintf("it has the highest priority (%d)", own.Priority)
	}
	return fmt.Sprintf("no healthy voter of its priority is clearly nearer to a majority (%s)", distanceText(own))
}

func whyMoving(p *status.Placement) string {
	own := figuresOf(p, p.Leader)
	next := figuresOf(p, p.Successor)

	text := fmt.Sprintf(", which is nearer to a majority (%s instead of %s)", distanceText(next), distanceText(own))
	if next.Priority != own.Priority {
		text = fmt.Sprintf(", which has a higher priority (%d instead of %d)", next.Priority, own.Priority)
	}
	if p.Probation > 0 {
		text += fmt.Sprintf("; after recent transfers, it must first stay better for %.0f s", p.Probation/1000)
	}
	return text
}

func figuresOf(p *status.Placement, id fabric.MemberID) status.LeaderFigures {
	for _, f := range p.Voters {
		if f.Member == id {
			return f
		}
	}
	return status.LeaderFigures{Member: id}
}

func distanceText(f status.LeaderFigures) string {
	switch {
	case f.Distance == nil:
		return "not measured yet"
	case *f.Distance < 1:
		return "under 1 ms"
	}
	return fmt.Sprintf("%.0f ms", *f.Distance)
}
