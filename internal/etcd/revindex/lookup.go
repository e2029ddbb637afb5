package revindex

import (
	"errors"
	"fmt"
	"time"
)

const (
	// A time is in a gap if the nearest read on either side is further away than both maxDistance
	// and the time's age divided by gapRatio. Thinning alone therefore creates no gap.
	maxDistance = 5 * time.Second
	gapRatio    = thinningRatio / 2
	// driftRatio bounds the error of a clock's rate to one part in this many (100 ppm).
	driftRatio = 10_000
)

// The errors of [Snapshot.Lookup] wrap one of these.
var (
	ErrCompacted = errors.New("the history at that time has been compacted")
	ErrTooOld    = errors.New("the time precedes the index")
	ErrTooRecent = errors.New("the member has confirmed no revision since that time")
	ErrGap       = errors.New("the time is in a gap of the index")
)

// A Snapshot is a copy of a member's index.
type Snapshot struct {
	Cluster uint64
	Member  uint64
	// Now is the member's wall clock when the copy was made, in Unix nanoseconds.
	Now int64
	// Compacted is the revision of the last compaction. Lower revisions cannot be read.
	Compacted int64
	// Entries is in increasing order of revision.
	Entries []Entry
}

// A Range holds the revisions from Low to High, inclusive.
type Range struct {
	Low  int64
	High int64
	// Uncertainty is how far from the requested time the reads that prove the bounds may have been.
	// It is zero if Low equals High.
	Uncertainty time.Duration
}

// Lookup returns a range that contains the cluster's revision at every time from maxAge to minAge
// before the snapshot was made. It takes ages so that the caller's clock need not agree with the
// member's.
func (s Snapshot) Lookup(minAge, maxAge time.Duration) (Range, error) {
	if len(s.Entries) == 0 {
		return Range{}, ErrTooRecent
	}

	age := func(t int64) time.Duration { return time.Duration(s.Now - t) }
	margin := 2*stepTolerance + maxAge/driftRatio

	// Find the last revision that was certainly reached before the period, and the first one that
	// was certainly not exceeded during it.
	var low, high *Entry
	for i := range s.Entries {
		e := &s.Entries[i]
		if age(e.From)-margin >= maxAge {
			low = e
		}
		if high == nil && age(e.Until)+margin <= minAge {
			high = e
		}
	}

	compacted := fmt.Errorf("%w: the oldest readable revision is %d; use a later time or a backup",
		ErrCompacted, s.Compacted)
	switch {
	case high == nil:
		return Range{}, ErrTooRecent
	case high.Revision < s.Compacted:
		return Range{}, compacted
	case low == nil:
		first := s.Entries[0]
		return Range{}, fmt.Errorf("%w, which begins %v ago at revision %d: use a later time or ask another member",
			ErrTooOld, age(first.From).Truncate(time.Second), first.Revision)
	}

	// Distant reads would still give a correct range, but one too wide to be useful.
	distance := max(age(low.Until)-maxAge, minAge-age(high.From))
	switch {
	case low != high && distance > max(maxDistance, maxAge/gapRatio):
		return Range{}, fmt.Errorf("%w from %v ago (revision %d) to %v ago (revision %d), "+
			"because the member was down, had no quorum or had its clock set: ask another member",
			ErrGap, age(low.Until).Round(time.Second), low.Revision, age(high.From).Round(time.Second), high.Revision)
	case low.Revision < s.Compacted:
		return Range{}, compacted
	case low == high:
		return Range{Low: low.Revision, High: low.Revision}, nil
	}
	return Range{Low: low.Revision, High: high.Revision, Uncertainty: max(distance, 0) + maxAge - minAge}, nil
}
