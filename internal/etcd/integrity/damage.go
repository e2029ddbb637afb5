package integrity

import (
	"context"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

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
)

// patrol scrubs the database and reacts to damage, until ctx is done.
func (m *Monitor) patrol(ctx context.Context) {
	tick := time.NewTicker(patrolInterval)
	defer tick.Stop()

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

		quarantined := m.cfg.Quarantine && m.Damaged()
		m.setRefusing(quarantined && m.majorityCanServe(m.cfg.Transport.DataState()))
	}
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
	return p.Voter && reachable && !p.Doubtful()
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
