package election

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

const (
	// ordinaryRate is the rate of entries, in bytes per second, that is not expected to delay heartbeats.
	ordinaryRate = 8 << 20
	// maxBacklog bounds how long a burst of entries is remembered.
	maxBacklog = 2 * time.Second
	// maxLoadDelay bounds the silence that load can excuse, as does half of Config.StallAfter.
	maxLoadDelay = 500 * time.Millisecond
)

// A backlog is the time that the recent entries would still take at ordinaryRate.
//
// Copying, hashing and collecting megabytes keeps a member's goroutines from running for longer than the
// suspicion threshold. The threshold adapts only after such a pause, when the leader has been replaced
// already. The size of the entries is known before.
type backlog struct {
	endsAt time.Duration
}

func (b *backlog) add(at time.Duration, bytes int) {
	work := time.Duration(bytes) * time.Second / ordinaryRate
	b.endsAt = min(max(b.endsAt, at)+work, at+maxBacklog)
}

// noteLoad records the entries of an append or a proposal that raft has sent, or of an append that it has
// received.
func (d *detector) noteLoad(m *raftpb.Message) {
	bytes := 0
	for _, e := range m.GetEntries() {
		bytes += len(e.GetData())
	}
	if bytes == 0 {
		return
	}

	if d.raft.role == roleLeader {
		// Each peer is sent the same entries.
		bytes /= max(len(d.roster.peers), 1)
	}
	d.backlog.add(d.loadClock(), bytes)
}

// loadClock returns the time by which the backlog is measured. It stands still while a heartbeat of the
// leader is awaited.
func (d *detector) loadClock() time.Duration {
	if p := d.leader.claimant(); p != nil && (p.probed || !p.announces(flagIdle)) {
		return p.lastMessageAt
	}
	return d.now
}

func (d *detector) loadDelay() time.Duration {
	remaining := max(d.backlog.endsAt-d.loadClock(), 0)
	return min(remaining, maxLoadDelay, d.cfg.StallAfter/2)
}

// LoadDelay returns for how long the size of the recent entries may keep a healthy member from responding.
func (a *Arbiter) LoadDelay() time.Duration { return a.detector.loadDelay() }
