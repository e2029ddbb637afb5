package fabric

import (
	"sync/atomic"
	"time"
)

// LocalClock is the clock of ports whose members' clocks nobody synchronises: the
// host's wall clock, but it never falls. Its methods may be called concurrently.
//
// It follows the wall clock when that is set forward and when the machine was
// suspended. The monotonic clock knows neither, and a member that stayed behind would
// refuse what all others stamp.
//
// When the wall clock is set back it goes on from where it is, by the monotonic clock,
// and stays ahead until the port is opened anew. If it stood still instead, a member
// would not see how long its disk takes, and would fall behind the others where the
// wall clock was set back in error.
type LocalClock struct {
	start     time.Time
	offset    atomic.Int64 // of the time since begin: the most that the wall clock ever was
	nextCheck atomic.Int64 // when the wall clock is read again, in time since begin
}

// wallClockInterval is how long a step of the wall clock may go unseen: to read both clocks
// each time would double the price of Now.
const wallClockInterval = int64(time.Millisecond)

// NewLocalClock returns a clock that shows the wall clock's time.
func NewLocalClock() *LocalClock {
	c := &LocalClock{start: time.Now()}
	c.offset.Store(c.start.UnixNano())
	return c
}

// Now is what Port.Now returns.
func (c *LocalClock) Now() Time {
	now, _ := c.Read()
	return now
}

// Read also returns how long ago the clock was made: the kernel is asked once for both.
func (c *LocalClock) Read() (now Time, since time.Duration) {
	since = time.Since(c.start)
	if int64(since) >= c.nextCheck.Load() {
		// time.Now reads the wall clock first: a thread that is stopped between the two
		// finds it too far behind, which changes nothing, and never too far ahead.
		t := time.Now()
		c.observe(t.UnixNano(), int64(t.Sub(c.start)))
	}
	return c.at(int64(since)), since
}

// observe takes a reading of both clocks.
func (c *LocalClock) observe(wall, since int64) {
	c.nextCheck.Store(since + wallClockInterval)
	for {
		was := c.offset.Load()
		if wall-since <= was || c.offset.CompareAndSwap(was, wall-since) {
			return
		}
	}
}

// at is the time at a monotonic reading that was taken before. Neither that nor ahead
// ever falls, so no later time is below.
func (c *LocalClock) at(since int64) Time {
	return Time{Nanos: c.offset.Load() + since, Logical: true}
}
