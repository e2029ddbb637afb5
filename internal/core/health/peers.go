package health

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

// A peer is another member of the configuration. Its times are running times.
type peer struct {
	id    fabric.MemberID
	voter bool

	heard   bool
	heardAt time.Duration
	// silences counts how often the peer has been heard again after it was unreachable.
	silences uint64
	// report is valid if reported is set.
	reported   bool
	reportedAt time.Duration
	report     report

	loss lossWatch
}

// peer returns the peer with the given ID, or nil.
func (m *Monitor) peer(id fabric.MemberID) *peer {
	for _, p := range m.peers {
		if p.id == id {
			return p
		}
	}
	return nil
}

// SetMembers sets the configuration, which may include this member.
func (m *Monitor) SetMembers(voters, learners []fabric.MemberID) {
	m.voters = len(voters)
	m.isVoter = slices.Contains(voters, m.cfg.Self)

	var peers []*peer
	for _, id := range slices.Concat(voters, learners) {
		if id == m.cfg.Self {
			continue
		}

		p := m.peer(id)
		if p == nil {
			p = &peer{id: id, heardAt: m.clock.now}
		}
		p.voter = slices.Contains(voters, id)
		peers = append(peers, p)
	}
	m.peers = peers
}

// Heard records a raft message from a peer. leads is set if only a leader sends such a message.
func (m *Monitor) Heard(now time.Duration, id fabric.MemberID, leads bool) {
	at := m.clock.read(now)
	if p := m.peer(id); p != nil {
		m.hear(p, at)
	}
	if leads {
		m.leaderHeardAt = at
	}
}

func (m *Monitor) hear(p *peer, at time.Duration) {
	if p.heard && at-p.heardAt >= m.scaled(silentAfter) {
		p.silences++
	}
	p.heard = true
	p.heardAt = at
}

// Row takes the newest row of a peer. It returns an error if the row's section is malformed.
func (m *Monitor) Row(now time.Duration, row *fabric.Row) error {
	p := m.peer(row.Owner)
	if p == nil {
		return nil
	}
	m.hear(p, m.clock.read(now))

	section, ok := fabric.FindSection(row.Sections, sectionid.Health)
	if !ok {
		return nil
	}
	r, err := parseReport(section.Value)
	if err != nil {
		return err
	}

	p.report = r
	p.reported = true
	p.reportedAt = p.heardAt
	return nil
}

// isSilent reports whether p has been silent for too long, counting from when it became a peer.
func (m *Monitor) isSilent(p *peer) bool { return m.clock.now-p.heardAt >= m.scaled(silentAfter) }

func (m *Monitor) hears(p *peer) bool { return p.heard && !m.isSilent(p) }

// isMeasured reports whether the reports of p have kept pace with its other signs of life. They stop if
// it restarts as stock etcd, or if only rafthttp reaches it.
func (m *Monitor) isMeasured(p *peer) bool {
	return p.reported && p.heardAt-p.reportedAt < m.scaled(silentAfter)
}

// isMajority reports whether the peers that satisfy the condition are a majority of the voters, without
// this member.
func (m *Monitor) isMajority(condition func(*peer) bool) bool {
	return m.countVoters(condition) > m.voters/2
}

func (m *Monitor) countVoters(condition func(*peer) bool) (n int) {
	for _, p := range m.peers {
		if p.voter && condition(p) {
			n++
		}
	}
	return n
}

// isCutOff reports whether this member hears neither a majority nor a leader. The followers of a stock
// leader may have nothing to say to each other.
func (m *Monitor) isCutOff() bool {
	if m.voters == 0 || m.clock.now-m.leaderHeardAt < m.scaled(silentAfter) {
		return false
	}

	present := m.countVoters(func(p *peer) bool { return !m.isSilent(p) })
	if m.isVoter {
		present++
	}
	return present <= m.voters/2
}

// majorityApplied returns the highest index that a majority of the voters has applied, not counting this
// member, or 0. A minority cannot raise it.
func (m *Monitor) majorityApplied() (index uint64) {
	for _, candidate := range m.peers {
		reached := func(p *peer) bool {
			return m.hears(p) && m.isMeasured(p) && p.report.Applied >= candidate.report.Applied
		}
		if candidate.report.Applied > index && m.isMajority(reached) {
			index = candidate.report.Applied
		}
	}
	return index
}

// anyPeer reports whether the current report of some peer satisfies the condition.
func (m *Monitor) anyPeer(condition func(*report) bool) bool {
	return slices.ContainsFunc(m.peers, func(p *peer) bool {
		return m.hears(p) && m.isMeasured(p) && condition(&p.report)
	})
}
