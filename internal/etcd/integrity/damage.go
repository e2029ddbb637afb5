package integrity

import (
	"context"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/raftdv/dv/internal/core/datacheck"
)

const (
	// patrolInterval is how often the scrubber runs, and how often a member reacts to its damage.
	patrolInterval = 500 * time.Millisecond
	// In each interval, the scrubber uses at most scrubSteps transactions of scrubStepKeys keys each, and
	// stops after scrubBytes. That makes 1,000 keys or 4 MiB a second, and less on a slow disk.
	scrubSteps    = 5
	scrubStepKeys = 100
	scrubBytes    = 2 << 20

	// A transfer of leadership pauses writes. The time between two attempts therefore doubles from
	// minYieldPause to maxYieldPause for as long as the damage lasts.
	minYieldPause = time.Second
	maxYieldPause = 5 * time.Minute
	// maxSuccessorLag is how many committed entries a successor may lack.
	maxSuccessorLag = 1000
)

// patrol scrubs the database and reacts to damage, until ctx is done.
func (m *Monitor) patrol(ctx context.Context) {
	tick := time.NewTicker(patrolInterval)
	defer tick.Stop()

	var yield backoff
	for round := 0; ; round++ {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}

		if !m.cfg.Server.DVDatabaseLocked() {
			m.cfg.Store.Recheck(round)
			m.scrub()
		}
		if !m.Damaged() {
			yield = backoff{}
			m.setRefusing(false)
			continue
		}

		peers := m.cfg.Transport.DataState()
		m.setRefusing(m.cfg.Quarantine && m.majorityCanServe(peers))
		if !time.Now().Before(yield.next) {
			if attempted := m.yieldLeadership(ctx, peers); attempted {
				yield.extend()
			}
		}
	}
}

// A backoff spaces the attempts to yield leadership.
type backoff struct {
	pause time.Duration
	next  time.Time
}

func (b *backoff) extend() {
	b.pause = min(max(2*b.pause, minYieldPause), maxYieldPause)
	b.next = time.Now().Add(b.pause)
}

// scrub checks the records of one interval.
func (m *Monitor) scrub() {
	budget := scrubBytes
	for step := 0; step < scrubSteps && budget > 0; step++ {
		_, bytes, finished := m.cfg.Store.Scrub(scrubStepKeys, budget)
		if finished {
			m.scrubPasses.Add(1)
			return
		}
		budget -= bytes
	}
}

// isSound reports whether a peer is a reachable voter against whose data nothing is known.
func (m *Monitor) isSound(p datacheck.Peer) bool {
	reachable := !m.cfg.Transport.ActiveSince(types.ID(p.ID)).IsZero()
	doubtful := p.Damaged || p.Diverged || p.Suspect
	return p.Voter && reachable && !doubtful
}

// majorityCanServe reports whether the sound peers are a majority of the voters.
func (m *Monitor) majorityCanServe(s datacheck.State) bool {
	var voters, sound int
	if s.Voter {
		voters++
	}
	for _, p := range s.Peers {
		if p.Voter {
			voters++
		}
		if m.isSound(p) {
			sound++
		}
	}
	return sound > voters/2
}

func (m *Monitor) setRefusing(refusing bool) {
	if m.refusing.Swap(refusing) == refusing {
		return
	}
	if refusing {
		m.cfg.Logger.Warn("this member refuses clients, because its database is damaged: replace the member")
	} else {
		m.cfg.Logger.Info("this member serves clients again, because its damage is gone or too few others are sound")
	}
}

// yieldLeadership transfers leadership if this member leads and a sound peer can take over. The
// snapshots of a leader would copy its damage to other members.
func (m *Monitor) yieldLeadership(ctx context.Context, s datacheck.State) (attempted bool) {
	self := m.cfg.Server.MemberID()
	if m.cfg.Server.Leader() != self {
		return false
	}
	successor := m.chooseSuccessor(s.Peers)
	if successor == raft.None {
		return false
	}

	field := zap.Stringer("successor", types.ID(successor))
	m.cfg.Logger.Warn("transferring leadership, because this member's database is damaged", field)

	ctx, cancel := context.WithTimeout(ctx, m.cfg.ElectionTimeout)
	defer cancel()
	if err := m.cfg.Server.MoveLeader(ctx, uint64(self), successor); err != nil {
		m.cfg.Logger.Warn("failed to transfer leadership; will try again", field, zap.Error(err))
	}
	return true
}

// chooseSuccessor returns the sound and healthy peer with the longest log, or raft.None. It passes over
// peers that are far behind, because raft accepts no writes until the successor has caught up.
func (m *Monitor) chooseSuccessor(peers []datacheck.Peer) (successor uint64) {
	status := m.cfg.RaftStatus()

	var longest uint64
	for _, p := range peers {
		suspected, stalled := m.cfg.Transport.PeerHealth(types.ID(p.ID))
		if !m.isSound(p) || suspected || stalled {
			continue
		}

		progress := status.Progress[uint64(p.ID)]
		keepsUp := progress.State == tracker.StateReplicate && progress.Match+maxSuccessorLag >= status.GetCommit()
		if keepsUp && progress.Match > longest {
			successor = uint64(p.ID)
			longest = progress.Match
		}
	}
	return successor
}
