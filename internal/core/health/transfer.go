package health

import (
	"cmp"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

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

// MaxSuccessorLag is how many entries a member may lack and still count as having caught up. During a
// transfer of leadership, raft accepts no writes until the successor has them all.
const MaxSuccessorLag = 1000

// CaughtUp reports whether a follower of the leader with the given status could take over without delay.
func CaughtUp(leader *raft.Status, follower uint64) bool {
	p := leader.Progress[follower]
	return p.State == tracker.StateReplicate && p.Match+MaxSuccessorLag >= leader.GetCommit()
}

// A Successor describes a peer that could take over from the leader.
type Successor struct {
	Rank placement.Rank
	// Match is the last index in the peer's log.
	Match uint64
}

// BeginTransfer is called at a leader. It returns false unless the leader must transfer leadership now.
// describe returns false if a peer must not lead, for example because it has not caught up.
func (m *Monitor) BeginTransfer(describe func(fabric.MemberID) (Successor, bool)) (_ Transfer, ok bool) {
	cause := m.TransferCause()
	if cause == 0 {
		return Transfer{}, false
	}

	var best *peer
	var toBeat Successor
	for _, p := range m.peers {
		s, ok := describe(p.id)
		if !ok || !m.canTakeOver(p, cause) {
			continue
		}

		if best == nil || cmp.Or(s.Rank.Compare(toBeat.Rank), cmp.Compare(toBeat.Match, s.Match)) < 0 {
			best = p
			toBeat = s
		}
	}
	if best == nil {
		return Transfer{}, false
	}

	// Only a leader with a slow disk should need long.
	patience := m.cfg.ElectionTimeout / patienceShare
	if cause == DiskSlow {
		patience = m.cfg.ElectionTimeout
	}

	m.extendBackoff()
	return Transfer{To: best.id, Cause: cause, Patience: patience}, true
}

// Condition returns how fit a peer is to lead, as far as the monitor can tell.
func (m *Monitor) Condition(id fabric.MemberID) placement.Condition {
	switch p := m.peer(id); {
	case p == nil || !m.hears(p):
		return placement.Suspected
	case m.isMeasured(p) && p.report.Symptoms != 0:
		return placement.HasSymptoms
	}
	return placement.Healthy
}

// Account returns the current account of a peer, and false if there is none.
func (m *Monitor) Account(id fabric.MemberID) (Account, bool) {
	p := m.peer(id)
	if p == nil || !m.isMeasured(p) {
		return Account{}, false
	}
	return p.report.Account, true
}

func (m *Monitor) canTakeOver(p *peer, cause Symptoms) bool {
	cannotApply := m.isMeasured(p) && p.report.cannotApply
	return p.voter && !cannotApply && m.isHealthier(p, cause) && m.hasEvidence(p, cause)
}

func (m *Monitor) extendBackoff() {
	b := &m.backoff
	if m.clock.now >= b.until+m.scaled(calmAfter) {
		b.pause = 0
	}

	b.pause = min(max(2*b.pause, m.scaled(minTransferPause)), m.scaled(maxTransferPause))
	b.until = m.clock.now + b.pause
}
