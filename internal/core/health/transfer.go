package health

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/placement"
)

// These durations grow with the election timeout.
const (
	// transferAfter is how long a slow disk must have impaired a leader before it transfers leadership.
	transferAfter = 2 * time.Second
	// A transfer pauses writes and prolongs the leases. The pause between two attempts therefore doubles
	// from minTransferPause to maxTransferPause. It starts again when calmAfter has passed since the end
	// of a pause.
	minTransferPause = time.Second
	maxTransferPause = 5 * time.Minute
	calmAfter        = 2 * time.Minute
)

// A transfer is given one in patienceShare of the election timeout.
const patienceShare = 4

// A backoff spaces the attempts to transfer leadership.
type backoff struct {
	pause time.Duration
	until time.Duration
}

// A Transfer is a decision to pass leadership on.
type Transfer struct {
	To    fabric.MemberID
	Cause Symptoms
	// Patience is how long the transfer may take. Writes wait for as long as it lasts.
	Patience time.Duration
}

// TransferCause returns the symptom for which this member should not lead, or 0. It is also 0 during the
// pause after an attempt.
func (m *Monitor) TransferCause() Symptoms {
	if !m.cfg.Transfers || m.clock.now < m.backoff.until {
		return 0
	}

	switch {
	case m.own.Symptoms.Has(DamagedData):
		// Its snapshots would spread the damage, which is worse than a lost proposal.
		return DamagedData
	case !m.allRetry():
		return 0
	case m.defragRuns && m.cfg.Refuses:
		// A periodic defragmentation would keep changing the leader. The operator accepts that cost by
		// enabling draining.
		return Defragmenting
	case m.tooSlowToLead.on:
		return DiskSlow
	}
	return 0
}

// allRetry reports whether a transfer would fail no client's write. Raft drops proposals during a
// transfer, so every voter with clients must retry them.
func (m *Monitor) allRetry() bool {
	loses := func(p *peer) bool { return m.hears(p) && (!m.isMeasured(p) || !p.report.retries) }
	return m.cfg.Retries && m.countVoters(loses) == 0
}

// BeginTransfer is called at a leader, with the peers that may take over, the best first. It chooses the first
// that is healthier, and returns false unless the leader must transfer leadership now.
func (m *Monitor) BeginTransfer(successors []fabric.MemberID) (_ Transfer, ok bool) {
	cause := m.TransferCause()
	if cause == 0 {
		return Transfer{}, false
	}

	best := slices.IndexFunc(successors, func(id fabric.MemberID) bool {
		p := m.peer(id)
		return p != nil && p.voter && m.isHealthier(p, cause) && m.hasEvidence(p, cause)
	})
	if best < 0 {
		return Transfer{}, false
	}

	// Only a leader with a slow disk should need long.
	patience := m.cfg.ElectionTimeout / patienceShare
	if cause == DiskSlow {
		patience = m.cfg.ElectionTimeout
	}

	m.extendBackoff()
	return Transfer{To: successors[best], Cause: cause, Patience: patience}, true
}

// A Prospect is what a monitor knows about a peer as the successor of its member.
type Prospect struct {
	Condition placement.Condition
	// Sicker is set if the peer is impaired, has a symptom that this member lacks, or publishes no account.
	Sicker      bool
	CannotApply bool
	Stopping    bool
}

// Prospect describes a peer.
func (m *Monitor) Prospect(id fabric.MemberID) Prospect {
	p := m.peer(id)
	switch {
	case p == nil || !m.hears(p):
		return Prospect{Condition: placement.Suspected}
	case !m.isMeasured(p):
		return Prospect{Sicker: true}
	}

	seen := Prospect{
		Sicker:      p.report.Impaired != 0 || p.report.Symptoms&^m.own.Symptoms != 0,
		CannotApply: p.report.cannotApply,
		Stopping:    p.report.Stopping,
	}
	if p.report.Symptoms != 0 {
		seen.Condition = placement.HasSymptoms
	}
	return seen
}

func (m *Monitor) extendBackoff() {
	b := &m.backoff
	if m.clock.now >= b.until+m.scaled(calmAfter) {
		b.pause = 0
	}

	b.pause = min(max(2*b.pause, m.scaled(minTransferPause)), m.scaled(maxTransferPause))
	b.until = m.clock.now + b.pause
}
