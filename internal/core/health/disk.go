package health

import (
	"slices"
	"time"
)

// A disk is slow if the median of its last SyncSamples samples reaches SlowSync. It is slow by
// comparison if it also takes SlowFactor times as long as a peer's.
const (
	SyncSamples = 5
	SlowSync    = 50 * time.Millisecond
	SlowFactor  = 4
)

const (
	// overdueAfter is the wait for a write after which the peers are asked to prove that their own disks
	// work. A write is such proof for proofLifetime after it began. That is well below stuckAfter, so the
	// proof concerns a time at which this member's disk was already hung.
	overdueAfter  = 200 * time.Millisecond
	proofLifetime = 300 * time.Millisecond

	// A disk that has had nothing to write is probed after idleProbeInterval, or after
	// urgentProbeInterval if something is in doubt.
	idleProbeInterval   = 2 * time.Second
	urgentProbeInterval = 80 * time.Millisecond
)

// Disk describes the writes to the disk that holds raft's log, including the probes.
type Disk struct {
	// Syncs counts the synchronous writes that have returned, and SyncTime is their total duration.
	Syncs    uint64
	SyncTime time.Duration
	// LastSync is the time since the latest of them began.
	LastSync time.Duration
	// Pending is the time since the oldest write in progress began, or zero if there is none.
	Pending time.Duration
	// Blocked is for how long the member has been unable to store entries, although no write may be in progress. It
	// counts as a hung disk, but delays no probe, and asks the peers for proof only briefly.
	Blocked time.Duration
}

// A diskWatch follows the writes to the local disk.
type diskWatch struct {
	last Disk
	// wait and blocked are Disk.Pending and Disk.Blocked in running time.
	wait    time.Duration
	blocked time.Duration
	// samples holds the mean duration of the syncs between two updates, newest first. Missing ones are zero.
	samples [SyncSamples]time.Duration
	median  time.Duration
	// activeAt is when a sync last returned or a probe was requested.
	activeAt time.Duration
}

func (w *diskWatch) observe(c *runClock, d Disk) {
	w.wait = min(d.Pending, w.wait+c.step)
	w.blocked = min(d.Blocked, w.blocked+c.step)

	if syncs := d.Syncs - w.last.Syncs; syncs > 0 {
		copy(w.samples[1:], w.samples[:])
		w.samples[0] = max((d.SyncTime-w.last.SyncTime)/time.Duration(syncs), time.Microsecond)
		w.activeAt = c.now

		sorted := w.samples
		slices.Sort(sorted[:])
		w.median = sorted[SyncSamples/2]
	}
	w.last = d
}

// forget discards the samples, which say nothing about the disk after a defragmentation.
func (w *diskWatch) forget() {
	clear(w.samples[:])
	w.median = 0
}

func (w *diskWatch) slow() bool { return w.median >= SlowSync }

// stuckFor returns for how long the member has stored nothing that it had to.
func (w *diskWatch) stuckFor() time.Duration { return max(w.wait, w.blocked) }

func (w *diskWatch) overdue() bool { return w.wait >= overdueAfter }

// proven reports whether the disk has just been seen to work.
func (w *diskWatch) proven() bool {
	return w.last.Syncs > 0 && w.last.LastSync < proofLifetime && w.stuckFor() < overdueAfter
}

// undecided reports whether the newest sample contradicts the median, or is one of too few for a median.
func (w *diskWatch) undecided() bool {
	newest := w.samples[0]
	tooFew := newest > 0 && w.median == 0
	return tooFew || (newest >= SlowSync) != w.slow()
}

// requestProbe reports whether the disk must be probed now. asked is set if a peer wants proof.
func (w *diskWatch) requestProbe(now time.Duration, asked bool) bool {
	// A slow disk is healthier than no other. Its probes would also be overdue, and ask for further ones.
	interval := idleProbeInterval
	if w.undecided() || (asked && !w.slow()) {
		interval = urgentProbeInterval
	}

	if w.last.Pending > 0 || now-w.activeAt < interval {
		return false
	}
	w.activeAt = now
	return true
}
