package revindex

import (
	"slices"
	"time"
)

const (
	// maxEntries bounds the size of an index.
	maxEntries = 4096
	// thinningRatio bounds the precision that a full index gives up: it drops an entry only if the
	// resulting interval is this many times shorter than its age.
	thinningRatio = 200
	// stepTolerance is how far the wall clock may move against the monotonic clock before the index
	// treats the difference as a step.
	stepTolerance = 25 * time.Millisecond
)

// An Entry summarizes the linearizable reads that returned one revision. Its times are Unix
// nanoseconds on the member's wall clock. Until precedes From if there was only one read.
type Entry struct {
	Revision int64
	// From is a time from which the cluster's revision was at least Revision.
	From int64
	// Until is a time until which the cluster's revision was at most Revision.
	Until int64
}

// An instant is a reading of the wall clock and the monotonic clock, in nanoseconds.
type instant struct {
	wall int64
	mono int64
}

// An index is the history of one member. The zero value is an empty index.
type index struct {
	entries []Entry // in increasing order of revision
	// fingerprint identifies the change that created the revision of the last entry.
	fingerprint uint64
	// offset is the wall clock minus the monotonic clock, as of the last step.
	offset int64
}

// last returns the newest revision, or 0 if the index is empty.
func (x *index) last() int64 {
	if len(x.entries) == 0 {
		return 0
	}
	return x.entries[len(x.entries)-1].Revision
}

// observe adjusts the entries if the wall clock has stepped, and reports whether it has.
//
// A step can mean that the recorded times are off by its size. It can also mean that they are
// right, because the host was suspended or had booted with a wrong clock. The entries are therefore
// weakened so that they hold in both cases.
func (x *index) observe(now instant) (stepped bool) {
	step := now.wall - now.mono - x.offset
	if time.Duration(step).Abs() <= stepTolerance {
		return false
	}

	x.offset += step
	for i := range x.entries {
		e := &x.entries[i]
		// From moves only with a step forward, but never beyond now. Until moves only with a step back.
		e.From = min(e.From+max(step, 0), now.wall)
		e.Until += min(step, 0)
	}
	return true
}

// add records a linearizable read that ran from start to end. The caller must have called
// observe(end), and revision must be at least x.last().
func (x *index) add(revision int64, start, end instant) {
	// The clock may have stepped during the read, so the earlier of its two possible starts counts.
	until := min(start.wall, end.wall-(end.mono-start.mono))
	if revision == x.last() {
		x.entries[len(x.entries)-1].Until = until
		return
	}

	x.entries = append(x.entries, Entry{Revision: revision, From: end.wall, Until: until})
	if len(x.entries) > maxEntries {
		x.thin(end.wall)
	}
}

// thin drops entries whose neighbors are close together for their age. If there are none, it drops
// the oldest entry.
func (x *index) thin(now int64) {
	all := x.entries
	kept := all[:1]
	for i := 1; i < len(all); i++ {
		// The newest entry is always kept.
		if i+1 < len(all) {
			gap := all[i+1].From - kept[len(kept)-1].Until
			age := now - all[i+1].From
			if gap <= age/thinningRatio {
				continue
			}
		}
		kept = append(kept, all[i])
	}

	x.entries = slices.Delete(kept, 0, max(len(kept)-maxEntries, 0))
}

// trim drops the entries below the compacted revision. It keeps the newest of them, which lets a
// lookup tell a compacted time from one that was never recorded.
func (x *index) trim(compacted int64) {
	n := 0
	for n+1 < len(x.entries) && x.entries[n+1].Revision < compacted {
		n++
	}
	x.entries = slices.Delete(x.entries, 0, n)
}
