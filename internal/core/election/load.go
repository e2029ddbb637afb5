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
	// maxLoadDelay bounds the silence that a backlog can excuse, as does half of Config.StallAfter.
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

func entryBytes(m *raftpb.Message) (bytes int) {
	for _, e := range m.GetEntries() {
		bytes += len(e.GetData())
	}
	return bytes
}

// noteLoad records the entries of an append or a proposal that raft has sent, or of an append that it has
// received.
func (d *detector) noteLoad(m *raftpb.Message) {
	bytes := entryBytes(m)
	if bytes == 0 {
		return
	}

	if d.raft.role == roleLeader {
		// Each peer is sent the same entries.
		bytes /= max(len(d.roster.peers), 1)
	}
	d.backlog.add(d.loadClock(), bytes)
}

// loadClock returns the time by which the backlog is measured. It does not advance while a heartbeat of
// the leader is awaited.
func (d *detector) loadClock() time.Duration {
	if p := d.leader.claimant(); p != nil && (p.probed || !p.announces(flagIdle)) {
		return p.lastMessageAt
	}
	return d.now
}

// loaded reports whether this member sets flagLoaded.
//
// The requests of a burst arrive interleaved, and so are complete at the same moment. They then all compete
// with the heartbeats, before any follower has seen an entry. The flag announces them while they arrive.
func (d *detector) loaded() bool {
	return d.intake.endsAt >= d.now+maxLoadDelay
}

// leaderLoaded reports whether the claimant is a peer that has set flagLoaded.
func (d *detector) leaderLoaded() bool {
	p := d.leader.claimant()
	return p != nil && p.announces(flagLoaded)
}

func (d *detector) loadDelay() time.Duration {
	remaining := max(d.backlog.endsAt-d.loadClock(), 0)
	if d.loaded() || d.leaderLoaded() {
		remaining = maxLoadDelay
	}
	return min(remaining, maxLoadDelay, d.cfg.StallAfter/2)
}

// ClientLoad records that the given number of bytes have arrived from clients, whether or not they complete a
// request.
func (a *Arbiter) ClientLoad(now time.Duration, bytes int) {
	a.setNow(now)
	a.detector.intake.add(a.now, bytes)
	a.step()
}

// LoadDelay returns for how long the size of the recent writes may keep a healthy member from responding.
func (a *Arbiter) LoadDelay() time.Duration { return a.detector.loadDelay() }
