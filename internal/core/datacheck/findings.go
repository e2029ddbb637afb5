package datacheck

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// A Kind classifies a Finding. The package documentation defines the kinds.
type Kind uint8

// These are the kinds of findings.
const (
	Damaged Kind = iota + 1
	Diverged
	Disputed
	Unfit
)

// A Finding says what is wrong with the data of a member. It lasts for as long as it is true.
type Finding struct {
	Kind   Kind
	Member fabric.MemberID
	// Damage is set for Damaged.
	Damage Damage
	// Index is set for Diverged. It is the first index at which a majority was seen to disagree.
	Index uint64
	// OtherLog is set for Disputed, if the peer has committed other entries than this member.
	OtherLog bool
}

// Findings returns the findings as of the last Update, in the order of the members. The caller must not
// modify them.
func (c *Checker) Findings() []Finding { return c.findings }

func (c *Checker) find(now time.Duration) (findings []Finding) {
	for _, m := range c.members {
		if m.section.damage.Records > 0 {
			findings = append(findings, Finding{Kind: Damaged, Member: m.id, Damage: m.section.damage})
		}
		if m.divergedAt != 0 {
			findings = append(findings, Finding{Kind: Diverged, Member: m.id, Index: m.divergedAt})
		}
		if m.section.unfit {
			findings = append(findings, Finding{Kind: Unfit, Member: m.id})
		}

		decided := m.divergedAt != 0 || c.self.divergedAt != 0
		disputed := c.relation(m) == Different && !decided
		if disputed && !m.disputed {
			m.disputedSince = now
		}
		m.disputed = disputed

		if disputed && now-m.disputedSince >= disputeDelay {
			findings = append(findings, Finding{Kind: Disputed, Member: m.id, OtherLog: c.hasOtherLog(m)})
		}
	}
	return findings
}

func (c *Checker) hasOtherLog(m *member) bool {
	return m.log == Different || m.section.otherLog == c.self.id
}

func (c *Checker) relation(m *member) Relation {
	if c.hasOtherLog(m) {
		return Different
	}
	return m.data
}

// A Peer is what a Checker knows of another member.
type Peer struct {
	ID    fabric.MemberID
	Voter bool
	// Publishes is true if the peer has sent digests.
	Publishes bool
	// Relation compares the peer with this member, at Index if the peer publishes digests.
	Relation Relation
	Index    uint64
	// Log compares the requests that the two have committed.
	Log Relation

	Suspect  bool
	Damaged  bool
	Diverged bool
	Unfit    bool
	// Overruled is set if the peer serves clients even if it has diverged.
	Overruled bool
}

// Doubtful reports whether anything is known against the peer's data.
func (p *Peer) Doubtful() bool { return p.Damaged || p.Diverged || p.Suspect || p.Unfit }

// State is what a Checker knows of all members.
type State struct {
	// Voter and Diverged describe the checker's own member.
	Voter    bool
	Diverged bool
	Peers    []Peer
}

// State returns the current results of the comparisons.
func (c *Checker) State() State {
	s := State{Voter: c.self.voter, Diverged: c.self.divergedAt != 0}
	for _, m := range c.members {
		if m != c.self {
			s.Peers = append(s.Peers, c.describe(m))
		}
	}
	return s
}

// Peer returns what is known of one peer. That is the zero value if it is no member.
func (c *Checker) Peer(id fabric.MemberID) Peer {
	for _, m := range c.members {
		if m.id == id && m != c.self {
			return c.describe(m)
		}
	}
	return Peer{}
}

func (c *Checker) describe(m *member) Peer {
	p := Peer{
		ID:        m.id,
		Voter:     m.voter,
		Publishes: m.publishes,
		Relation:  c.relation(m),
		Index:     m.comparedAt,
		Log:       m.log,
		Suspect:   m.section.suspect,
		Damaged:   m.section.damage.Records > 0,
		Diverged:  m.divergedAt != 0,
		Unfit:     m.section.unfit,
		Overruled: m.section.overruled,
	}
	if c.hasOtherLog(m) {
		p.Log = Different
	}
	return p
}
