package health

import (
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/raftdv/dv/fabric"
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

// A backoff spaces the attempts to transfer leadership.
type backoff struct {
	pause time.Duration
	until time.Duration
}

// A Transfer is a decision to pass leadership on.
type Transfer struct {
	To    fabric.MemberID
	Cause Symptoms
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
	// Match is the last index in the peer's log.
	Match uint64
	// ElectionTimeout is the peer's own. Operators lengthen it to keep a member from leading.
	ElectionTimeout time.Duration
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

		var better bool
		switch {
		case best == nil:
			better = true
		case m.hasSymptoms(p) != m.hasSymptoms(best):
			better = m.hasSymptoms(best)
		case s.ElectionTimeout != toBeat.ElectionTimeout:
			better = s.ElectionTimeout < toBeat.ElectionTimeout
		default:
			better = s.Match > toBeat.Match
		}
		if better {
			best = p
			toBeat = s
		}
	}
	if best == nil {
		return Transfer{}, false
	}

	m.extendBackoff()
	return Transfer{To: best.id, Cause: cause}, true
}

func (m *Monitor) hasSymptoms(p *peer) bool { return m.isMeasured(p) && p.report.Symptoms != 0 }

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
