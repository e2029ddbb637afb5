package election

import (
	"slices"
	"time"
)

// This file decides when a live leader is worth replacing. An election needs a disk write at the
// candidate and at each voter, so it cannot help while their disks are stalled too. An operator may
// also have configured a longer timeout for the leader than the failure detector's. See "Elections
// that cannot help" in docs/decisions/0003-elections.md.

// ownProgress is what an arbiter knows about the progress of its own raft and disk.
type ownProgress struct {
	// writeAt is when raft last answered an append, or last received entries while it had no others
	// waiting to be written.
	writeAt time.Duration
	// probing is set while the disk probe that was requested at probeAt is outstanding.
	probing bool
	probeAt time.Duration
	// probedAt is when the last probe that has returned was requested.
	probedAt time.Duration
	// graceUntil is the time before which the leader is not suspected of having stalled, because
	// this member's own disk was slow too.
	graceUntil time.Duration
	// raftTimedOutAt is when this member last observed the election timer of any raft node firing.
	raftTimedOutAt time.Duration
}

// writing reports whether raft was given entries that it has not acknowledged yet. A raft that
// campaigns is running its timer, so it is not waiting for its disk.
func (a *Arbiter) writing() bool {
	return a.role == roleFollower && a.position.upper.less(a.position.highest())
}

// writeOverdue reports whether raft has been waiting for its disk for longer than an election
// attempt may take, so that it could neither campaign nor vote in time.
func (a *Arbiter) writeOverdue() bool {
	return a.writing() && a.now > a.own.writeAt+a.cfg.AttemptTimeout
}

// probeDisk asks the caller to probe the disk, unless a probe is outstanding.
func (a *Arbiter) probeDisk() {
	switch {
	case a.own.probing:
	case a.cfg.ProbesDisk:
		a.own.probing, a.own.probeAt, a.output.ProbeDisk = true, a.now, true
	default:
		a.own.probeAt = a.now
		a.finishProbe()
	}
}

// DiskProbed reports that the probe requested by Output.ProbeDisk has returned, with or without an
// error.
func (a *Arbiter) DiskProbed(now time.Duration) {
	a.setNow(now)
	if a.own.probing {
		a.finishProbe()
	}
	a.step()
}

// finishProbe gives a stalled leader as much additional time as the probe took, up to StallAfter.
// Disks that stalled together do not recover at the same instant.
func (a *Arbiter) finishProbe() {
	o := &a.own
	o.probing, o.probedAt = false, o.probeAt
	if !a.fenced { // An election that is already in progress continues.
		o.graceUntil = max(o.graceUntil, a.now+min(a.now-o.probeAt, a.cfg.StallAfter))
	}
}

// stallDue returns when p will have made no progress for StallAfter. Like raft's own election
// timer, this timer does not run while this member's raft waits for its disk.
func (a *Arbiter) stallDue(p *peer) time.Duration {
	return max(p.progressAt, a.own.writeAt) + a.cfg.StallAfter
}

// stalled reports whether the leader or candidate p has stopped making progress while this member's
// own disk works. If it needs a disk probe to decide, it requests one and returns false.
func (a *Arbiter) stalled(p *peer) bool {
	due := a.stallDue(p)
	if a.now <= due || a.writing() {
		return false
	}
	if a.own.probedAt <= due {
		a.probeDisk()
	}
	return a.own.probedAt > due && a.now >= a.own.graceUntil && a.waitedForLeader(p.progressAt)
}

// waitedForLeader reports whether Config.LeaderTimeout and Config.WarmUp allow this member to
// suspect a leader that has been silent, unable to receive or stalled since the given time. These
// settings do not apply to candidates.
func (a *Arbiter) waitedForLeader(since time.Duration) bool {
	patience := a.patience()
	if a.claim.kind != claimLead || patience <= a.cfg.SuspectAfter {
		return true
	}
	since = max(since, a.startedAt)
	return a.now > since+patience && (a.cfg.LeaderTimeout < a.cfg.StallAfter || a.own.raftTimedOutAt > since)
}

// patience returns the minimum time for which this member waits before it suspects its leader,
// whatever delays it has observed. During Config.WarmUp it has too few observations to be the first
// to suspect the leader early, so it waits StallAfter unless another voter already suspects the
// leader.
func (a *Arbiter) patience() time.Duration {
	if a.now < a.startedAt+a.cfg.WarmUp && !slices.ContainsFunc(a.voterIDs, a.sharesSuspicion) {
		return a.cfg.StallAfter
	}
	return a.cfg.LeaderTimeout
}
