package election

import (
	"slices"
	"time"
)

// This file decides when a live leader is worth replacing. An election needs a disk write at the
// candidate and at each voter, so it cannot help while their disks are stalled too. An operator may
// also have configured a longer timeout for the leader than the failure detector's. See "Elections
// that cannot help" in docs/design/elections.md.

// A diskProbe finds out whether this member's own disk works, by asking the caller for test writes.
type diskProbe struct {
	*env

	// probing is set while the disk probe that was requested at probeAt is outstanding.
	probing bool
	probeAt time.Duration
	// probedAt is when the last probe that has returned was requested.
	probedAt time.Duration
	// graceUntil is the time before which the leader is not suspected of having stalled, because
	// this member's own disk was slow too.
	graceUntil time.Duration
}

// start asks the caller to probe the disk, unless a probe is outstanding.
func (d *diskProbe) start() {
	if d.probing {
		return
	}
	if !d.cfg.ProbesDisk {
		// The disk is assumed to respond at once.
		d.probedAt = d.now
		return
	}

	d.probing = true
	d.probeAt = d.now
	d.output.ProbeDisk = true
}

// finish records that the outstanding probe has returned.
func (d *diskProbe) finish(fenced bool) {
	if !d.probing {
		return
	}
	d.probing = false
	d.probedAt = d.probeAt

	// Disks that stalled together do not recover at the same instant, so a stalled leader gets as
	// much additional time as the probe took. An election that is already in progress continues.
	if !fenced {
		grace := min(d.now-d.probeAt, d.cfg.StallAfter)
		d.graceUntil = max(d.graceUntil, d.now+grace)
	}
}

// noteProgress restarts the stall timer of p if p.next is its first row or shows progress.
func (d *detector) noteProgress(p *peer, restarted bool) {
	if restarted || !p.seen || p.next.progress != p.row.progress {
		p.progressAt = d.now
	}
}

// noteLeading records that p has sent an append, a heartbeat or a snapshot of the given term.
func (d *detector) noteLeading(p *peer, term uint64) {
	if p != nil && term >= d.raft.term {
		p.ledAt = d.now
	}
}

// claimAdopted restarts the timers for the new claimant.
func (d *detector) claimAdopted() {
	d.misses = false
	if p := d.leader.claimant(); p != nil {
		p.progressAt = d.now
		p.ledAt = d.now
	}
}

// activeAt returns when the claimant p last made progress.
//
// Its row is believed only until some raft node has timed out. Otherwise a faulty leader that sends
// raft nothing could keep its followers from electing another one, as stock etcd would.
func (d *detector) activeAt(p *peer) time.Duration {
	if d.leader.elected() && d.raftTimedOutAt > p.ledAt {
		return min(p.progressAt, p.ledAt)
	}
	return p.progressAt
}

// discountStall takes a local stall, which lasted for the time lost, out of the stall timers.
func (d *detector) discountStall(now, lost time.Duration) {
	if d.suspects {
		return
	}

	// Discount only the lost time. Resetting the timer would keep a busy machine from ever
	// detecting a stalled leader.
	for _, p := range d.roster.peers {
		p.progressAt = min(p.progressAt+lost, now)
		p.ledAt = min(p.ledAt+lost, now)
	}
}

// stallDue returns when p will have made no progress for StallAfter. Like raft's own election
// timer, this timer does not run while this member's raft waits for its disk.
func (d *detector) stallDue(p *peer) time.Duration {
	return max(d.activeAt(p), d.raft.writeAt) + d.cfg.StallAfter
}

// checkStalled reports whether the claimant p has stopped making progress while this member's own
// disk works. If it needs a disk probe to decide, it requests one and returns false.
func (d *detector) checkStalled(p *peer) bool {
	due := d.stallDue(p)
	if d.now <= due || d.raft.writing() {
		return false
	}

	// An earlier probe says nothing about the disk at the time of the stall.
	if d.disk.probedAt <= due {
		d.disk.start()
	}
	diskWorks := d.disk.probedAt > due
	return diskWorks && d.now >= d.disk.graceUntil && d.waitedForLeader(d.activeAt(p))
}

// waitedForLeader reports whether Config.LeaderTimeout, Config.WarmUp and the load allow this member to
// suspect a leader that has been silent, unable to receive or stalled since the given time. These
// settings do not apply to candidates.
func (d *detector) waitedForLeader(since time.Duration) bool {
	patience := d.patience()
	if !d.leader.elected() || patience <= d.cfg.SuspectAfter {
		return true
	}

	since = max(since, d.startedAt)
	if d.now <= since+patience {
		return false
	}

	// With the largest LeaderTimeout, no leader is replaced sooner than raft would replace it.
	return d.cfg.LeaderTimeout < d.cfg.StallAfter || d.raftTimedOutAt > since
}

// patience returns the minimum time for which this member waits before it suspects its leader,
// whatever delays it has observed.
func (d *detector) patience() time.Duration {
	// While it warms up, a member has too few observations to be the first to suspect the leader
	// early.
	warmingUp := d.now < d.startedAt+d.cfg.WarmUp
	if warmingUp && !slices.ContainsFunc(d.roster.voterIDs, d.sharesSuspicion) {
		return d.cfg.StallAfter
	}

	// Raft would wait at least as long, so a leader that lies about its load gains nothing over stock etcd.
	if d.leaderLoaded() {
		return d.cfg.StallAfter
	}
	return max(d.cfg.LeaderTimeout, d.loadDelay())
}
