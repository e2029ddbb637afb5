package health

import (
	"slices"

	"github.com/raftdv/dv/fabric"
)

// A Member is what a monitor knows about one member.
type Member struct {
	ID    fabric.MemberID
	Voter bool
	// Unreachable is set unless the member has been heard lately. Awaited is set while it has only been a
	// peer for too short a time to say more.
	Unreachable bool
	Awaited     bool
	// Measured is set if Account is valid. That of an unreachable member is its last one.
	Measured bool
	Account
	// LinkLoss is the share of packets that the link between the monitor's own member and this one loses,
	// or 0 if that link is not lossy.
	LinkLoss float64
	// Silences counts how often the member has been heard again after it was unreachable.
	Silences uint64
}

// Members returns this member and then its peers. It returns nil until the voters are known.
func (m *Monitor) Members() []Member {
	if m.voters == 0 {
		return nil
	}

	members := make([]Member, 0, 1+len(m.peers))
	members = append(members, Member{ID: m.cfg.Self, Voter: m.isVoter, Measured: true, Account: m.own.Account})
	for _, p := range m.peers {
		member := Member{
			ID:          p.id,
			Voter:       p.voter,
			Unreachable: !m.hears(p),
			Awaited:     !p.heard && !m.isSilent(p),
			Measured:    m.isMeasured(p),
			LinkLoss:    m.loss(p),
			Silences:    p.silences,
		}
		if member.Measured {
			member.Account = p.report.Account
		}
		members = append(members, member)
	}
	return members
}

// A summary holds the part of a Member whose change is an event.
type summary struct {
	id          fabric.MemberID
	unreachable bool
	awaited     bool
	cause       Symptoms
	impaired    Symptoms
	draining    bool
}

// summarize reports whether the summary of any member has changed since the previous call.
func (m *Monitor) summarize() (changed bool) {
	var summaries []summary
	for _, member := range m.Members() {
		summaries = append(summaries, summary{
			id:          member.ID,
			unreachable: member.Unreachable,
			awaited:     member.Awaited,
			cause:       member.Cause(),
			impaired:    member.Impaired,
			draining:    member.Draining,
		})
	}

	changed = !slices.Equal(summaries, m.summaries)
	m.summaries = summaries
	return changed
}
