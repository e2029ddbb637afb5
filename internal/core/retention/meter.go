package retention

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric"
)

const (
	// DefaultSilence is the usual value of Limits.Silence.
	DefaultSilence = time.Minute

	// entryOverhead is added to the size of each entry's data. It is about the memory that an empty entry takes.
	entryOverhead = 128
	// pagesPerLimit is the number of pages in Limits.Bytes. A measurement is too large by at most about two pages.
	pagesPerLimit = 256
)

// Limits bounds what a leader keeps for a follower.
type Limits struct {
	// Bytes limits the size of the entries that are kept only for followers.
	Bytes uint64
	// Silence limits Need.Silence.
	Silence time.Duration
}

// A Meter measures the part of a log that followers need. It remembers the sizes, so that it reads each entry once
// while a follower is behind. The zero value is ready to use. It is safe for concurrent use.
type Meter struct {
	mu    sync.Mutex // guards the fields below
	start uint64     // the first page begins after this index
	pages []page
}

// A page is a run of committed entries, whose size therefore never changes.
type page struct {
	last  uint64
	bytes uint64
}

// Compactable returns the lowest of the needs that is within the limits, or index if there is none. needs is the
// result of [Followers.Needs] for index, which must be committed and in log.
//
// abandoned has an error for each follower that will need another snapshot because of that result.
func (m *Meter) Compactable(log raft.Storage, needs []Need, index uint64, limits Limits) (_ uint64, abandoned []error) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, need := range needs {
		err := m.check(log, need, index, limits)
		if err == nil {
			return need.Index, abandoned
		}
		if need.AfterSnapshot {
			abandoned = append(abandoned, fmt.Errorf("member %v %w", fabric.MemberID(need.Follower), err))
		}
	}
	return index, abandoned
}

// check returns an error unless a need is within the limits. The caller must hold mu.
func (m *Meter) check(log raft.Storage, need Need, index uint64, limits Limits) error {
	if need.Silence >= limits.Silence {
		return fmt.Errorf("has not acknowledged its snapshot within %v: if it is still installing it, raise CatchUpTimeout",
			limits.Silence)
	}

	bytes, err := m.measure(log, need.Index, index, limits.Bytes)
	switch {
	case err != nil:
		return fmt.Errorf("needs the entries after index %d, which cannot be read: %w", need.Index, err)
	case bytes > limits.Bytes:
		return fmt.Errorf("has not installed its snapshot before the log grew by %d bytes: raise MaxCatchUpBytes",
			limits.Bytes)
	}
	return nil
}

// measure returns the size of the entries in (after, last], including the rest of the pages at both ends. It stops
// reading once the size exceeds limit. The caller must hold mu.
func (m *Meter) measure(log raft.Storage, after, last, limit uint64) (bytes uint64, err error) {
	m.beginAt(after)

	end := m.start
	for _, p := range m.pages {
		if end < last {
			bytes += p.bytes
		}
		end = p.last
	}

	pageBytes := max(limit/pagesPerLimit, 1)
	for end < last && bytes <= limit {
		entries, err := log.Entries(end+1, last+1, pageBytes)
		if err != nil {
			return 0, err
		}
		if len(entries) == 0 {
			return 0, raft.ErrUnavailable
		}

		for _, e := range entries {
			size := uint64(len(e.GetData())) + entryOverhead
			end++
			bytes += size
			m.add(end, size, pageBytes)
		}
	}
	return bytes, nil
}

// beginAt forgets the pages that end at or before index. It forgets all if they begin after the entry that follows.
func (m *Meter) beginAt(index uint64) {
	first := slices.IndexFunc(m.pages, func(p page) bool { return p.last > index })
	switch {
	case first < 0 || index < m.start:
		m.start = index
		m.pages = nil
	case first > 0:
		m.start = m.pages[first-1].last
		m.pages = m.pages[first:]
	}
}

// add appends an entry to the last page, or to a new one if that holds pageBytes already.
func (m *Meter) add(index, size, pageBytes uint64) {
	if len(m.pages) == 0 || m.pages[len(m.pages)-1].bytes >= pageBytes {
		m.pages = append(m.pages, page{})
	}

	p := &m.pages[len(m.pages)-1]
	p.last = index
	p.bytes += size
}
