package shm

import (
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	bellLen         = 4096
	bellSleepOffset = 64 // on its own cache line
)

// maxSleep limits the duration of a sleep. A correct peer always wakes the receiver, so this only
// bounds the delay that a faulty peer can cause by corrupting the shared wakeup counters.
const maxSleep = 250 * time.Millisecond

// ringer wakes a member through its doorbell, which is a shared counter plus an eventfd. Each peer
// has its own ringer, and so does the doorbell's owner.
type ringer struct {
	rings  *atomic.Uint32
	asleep *atomic.Uint32
	// woken is the sequence number of the receiver's last sleep that this ringer interrupted
	// through the eventfd. It is not shared between ringers, because a process could crash between
	// setting a shared flag and signaling.
	woken atomic.Uint32
	event event
}

func (r *ringer) attach(m *memory, e event) {
	r.rings = word32(m.b, 0)
	r.asleep = word32(m.b, bellSleepOffset)
	r.event = e
}

// Wake wakes the doorbell's owner. It increments the counter first, so that an owner that is about
// to sleep notices the change.
func (r *ringer) Wake() {
	r.rings.Add(1)

	// Only the first ring during a sleep needs a system call.
	sleep := r.asleep.Load()
	if sleep == 0 {
		return
	}
	if previous := r.woken.Swap(sleep); previous != sleep {
		r.event.set()
	}
}

// bell is the owner's side of a doorbell, the shared counter and eventfd through which peers wake a
// member. A reader goroutine that has been replaced may briefly sleep on it together with its
// replacement. The eventfd wakes only one sleeper, which then wakes the next.
type bell struct {
	ringer
	mem     *memory
	file    *os.File // wraps the eventfd
	scratch [8]byte  // read buffer for file; reads are serialized

	mu       sync.Mutex // guards the fields below
	sleeps   uint32     // total number of sleeps
	sleepers int        // goroutines currently in Sleep
	deadline time.Time  // current read deadline of file
}

func newBell() (*bell, error) {
	m, err := newMemory("dv-bell", bellLen)
	if err != nil {
		return nil, err
	}
	e, file, err := newEvent()
	if err != nil {
		m.release()
		return nil, err
	}

	b := &bell{mem: m, file: file}
	b.attach(m, e)
	return b, nil
}

// release frees the shared wakeup counter and the eventfd. This process must not call Wake
// afterward.
func (b *bell) release() {
	b.mem.release()
	b.file.Close()
}

// Wakeups implements onesided.Medium. It returns the number of times that Wake was called for this
// member, by any process.
func (b *bell) Wakeups() uint32 { return b.rings.Load() }

// Sleep implements onesided.Medium. It blocks until Wakeups differs from seen, but may return
// early.
func (b *bell) Sleep(seen uint32) {
	b.mu.Lock()
	b.sleeps++
	if b.sleeps == 0 { // skip 0 on wraparound, because 0 means awake
		b.sleeps++
	}
	b.sleepers++
	b.asleep.Store(b.sleeps)

	// Extend the deadline only occasionally, to keep Sleep cheap.
	if now := time.Now(); b.deadline.Sub(now) < maxSleep/2 {
		b.deadline = now.Add(maxSleep)
		_ = b.file.SetReadDeadline(b.deadline) // cannot fail for an open eventfd
	}
	b.mu.Unlock()

	// Read the counter after announcing the sleep. Wake does the opposite, so either this check
	// sees the ring or the ringer sees the sleep.
	if b.rings.Load() == seen {
		_, _ = b.file.Read(b.scratch[:]) // the caller checks for work regardless of the result
	}

	b.mu.Lock()
	b.sleepers--
	next := b.sleepers > 0
	if !next {
		b.asleep.Store(0)
	}
	b.mu.Unlock()

	// The read has consumed the event, so pass it on to the next sleeper.
	if next {
		b.event.set()
	}
}
