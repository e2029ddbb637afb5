package load

import (
	"context"
	"sync"
	"time"
)

// A FirstWrite records the earliest acknowledgment of a write that started after a fault and
// completed in a later term. It is safe for concurrent use.
type FirstWrite struct {
	since time.Time
	term  uint64
	found chan struct{} // closed when the first such write is recorded

	mu sync.Mutex // guards at
	at time.Time
}

// NewFirstWrite returns a FirstWrite for a fault at the given time and in the given term.
func NewFirstWrite(since time.Time, term uint64) *FirstWrite {
	return &FirstWrite{since: since, term: term, found: make(chan struct{})}
}

// Observe records the result of a write. Results may arrive out of order.
func (f *FirstWrite) Observe(r Result) {
	if r.Err != nil || r.Begun.Before(f.since) || r.Term <= f.term {
		return
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if f.at.IsZero() {
		f.at = r.Done
		close(f.found)
	} else if r.Done.Before(f.at) {
		f.at = r.Done
	}
}

// Await waits until there is a first write, the bound has elapsed, or ctx is done.
func (f *FirstWrite) Await(ctx context.Context, bound time.Duration) {
	select {
	case <-f.found:
	case <-ctx.Done():
	case <-time.After(bound):
	}
}

// Took returns the time from the fault to the acknowledgment, and false if there has been none.
func (f *FirstWrite) Took() (time.Duration, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.at.Sub(f.since), !f.at.IsZero()
}

// Gaps tracks the longest time without an acknowledged request. It is safe for concurrent use.
type Gaps struct {
	mu      sync.Mutex
	last    time.Time
	longest time.Duration
}

// NewGaps returns a Gaps whose first gap begins at the given time.
func NewGaps(since time.Time) *Gaps {
	return &Gaps{last: since}
}

// Observe records the result of a request. It ignores one that is older than an earlier result.
func (g *Gaps) Observe(r Result) {
	g.mu.Lock()
	defer g.mu.Unlock()

	if r.Err == nil && r.Done.After(g.last) {
		g.longest = max(g.longest, r.Done.Sub(g.last))
		g.last = r.Done
	}
}

// Longest returns the longest gap, including the one between the last acknowledgment and end.
func (g *Gaps) Longest(end time.Time) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	return max(g.longest, end.Sub(g.last))
}
