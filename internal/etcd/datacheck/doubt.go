package datacheck

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
)

const (
	// maxDoubt limits how long requests wait for a comparison. It covers four rows of each peer.
	maxDoubt = time.Second
	// unknownIndex is the index of a snapshot that is still being applied.
	unknownIndex = math.MaxUint64
)

// A doubt makes requests wait while data that may be wrong is being compared with the peers'. That is so after
// a start or a snapshot, whose records have no hashes to check, and after a write has read a damaged record.
// The zero value makes no request wait.
type doubt struct {
	over atomic.Pointer[chan struct{}] // closed when the doubt ends; nil if there is none

	mu    sync.Mutex // guards the fields below, and changes of over
	index uint64
	timer *time.Timer
}

// begin makes requests wait for a comparison at the index or later. It does not prolong a running doubt.
func (d *doubt) begin(index uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()

	over := d.over.Load()
	if over == nil {
		over = new(make(chan struct{}))
		d.over.Store(over)
	}
	d.index = index

	switch {
	case index == unknownIndex:
		d.stopTimer()
	case d.timer == nil:
		d.timer = time.AfterFunc(maxDoubt, func() { d.expire(over) })
	}
}

func (d *doubt) expire(over *chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.over.Load() == over && d.index != unknownIndex {
		d.end()
	}
}

// awaited returns the index that must be compared, or zero.
func (d *doubt) awaited() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.index == unknownIndex {
		return 0
	}
	return d.index
}

// compared ends the doubt if a comparison at the index resolves it.
func (d *doubt) compared(index uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.index != 0 && index >= d.index {
		d.end()
	}
}

func (d *doubt) end() {
	close(*d.over.Swap(nil))
	d.index = 0
	d.stopTimer()
}

func (d *doubt) stopTimer() {
	if d.timer != nil {
		d.timer.Stop()
		d.timer = nil
	}
}

func (d *doubt) running() bool { return d.over.Load() != nil }

// wait returns an error if ctx is done before the present doubt has ended.
func (d *doubt) wait(ctx context.Context) error {
	if over := d.over.Load(); over != nil && !chans.Await(ctx, *over) {
		return ctx.Err()
	}
	return nil
}
