package transport

import (
	"runtime"
	"sync/atomic"
	"time"
)

const (
	// largeRead is the size from which a read from a client is paced.
	largeRead = 8 << 10
	// bytesPerTurn is how much the clients' connections may read before the other goroutines run.
	bytesPerTurn = 256 << 10
	// minIntakeRate is the rate, in bytes per second, at which they may read however long the others run.
	minIntakeRate = 8 << 20
)

// An intake keeps a burst of large requests from filling the scheduler's queue.
//
// The requests of a burst arrive interleaved, and so are complete at the same moment. Each then takes milliseconds
// to decode and to encode, and Go's scheduler has no priorities. If CPU time is short, raft's loop waits behind them
// all, and so does any goroutine that was preempted with driver.mu. The leader is then silent for long enough to be
// replaced. Large reads therefore take turns with all other work. They do not wait while a CPU is idle.
type intake struct {
	turn chan struct{} // held by the reader that yields; the others wait in the order of their arrival
	left atomic.Int64  // bytes until the next yield
}

// pace records a read of n bytes, and returns when its connection may read again.
func (in *intake) pace(n int) {
	if n < largeRead || in.left.Add(-int64(n)) > 0 {
		return
	}

	in.turn <- struct{}{}
	defer func() { <-in.turn }()

	// An earlier reader may have yielded for this one too.
	if in.left.Load() <= 0 {
		began := time.Now()
		runtime.Gosched()
		in.left.Store(bytesAfter(time.Since(began)))
	}
}

// bytesAfter returns how much may be read after a yield of the given duration.
func bytesAfter(yield time.Duration) int64 {
	return max(bytesPerTurn, int64(yield.Seconds()*minIntakeRate))
}
