package transport

import (
	"math"
	"math/rand/v2"
	"runtime"
	"sync"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
)

const (
	// maxGatherYields limits how often the first read of a burst lets other goroutines run while more reads join it.
	maxGatherYields = 8
	// unarmed is the value of SharedReads.timerAt while the timer is not set.
	unarmed = time.Duration(math.MaxInt64)
)

// SharedReads runs an engine.SharedReads for a program that runs raft on a goroutine of its own, and takes the place
// of Transport.Read. Any goroutine may call Add. The other methods are for raft's goroutine.
type SharedReads struct {
	*env
	driver *driver
	wake   func()

	mu      sync.Mutex // guards the fields below; taken after driver.mu
	queue   *engine.SharedReads
	timer   *time.Timer
	timerAt time.Duration
	woken   bool // wake has been called since the last step
	stopped bool
}

// ShareReads returns the transport's SharedReads, which calls wake when Advance is due. wake must not block.
// ShareReads may be called once.
func (t *Transport) ShareReads(wake func()) *SharedReads {
	s := &SharedReads{
		env:     t.reads.env,
		driver:  t.reads.driver,
		wake:    wake,
		queue:   engine.NewSharedReads(rand.Uint64()),
		timerAt: unarmed,
	}
	s.timer = time.AfterFunc(unarmed, s.fired)

	s.driver.mu.Lock()
	defer s.driver.mu.Unlock()
	t.reads.shared = s
	return s
}

func (s *SharedReads) now() time.Duration { return time.Since(s.started) }

// Add adds r, whose deadline it sets. It returns false if engine.MaxSharedReads are pending.
func (s *SharedReads) Add(r engine.SharedRead, timeout time.Duration) bool {
	now := s.now()
	r.Deadline = now + min(timeout, unarmed-now)

	s.mu.Lock()
	gathers, ok := s.queue.Add(now, r)
	s.scheduleAndUnlock(now)

	if gathers != 0 {
		s.gather(gathers)
	}
	return ok
}

// gather lets the reads that are ready to run join a batch, and then makes it due. If there are none, it returns at once.
func (s *SharedReads) gather(batch uint64) {
	for yields, joined := 1, 1; ; yields++ {
		runtime.Gosched()

		s.mu.Lock()
		before := joined
		joined = s.queue.Gathering(batch)
		if joined <= before || yields == maxGatherYields {
			break
		}
		s.mu.Unlock()
	}

	now := s.now()
	s.queue.Gathered(now, batch)
	s.scheduleAndUnlock(now)
}

// scheduleAndUnlock arranges for a call of wake at the queue's deadline, and unlocks mu. The timer is never postponed,
// because that would cost every lone read a change of it.
func (s *SharedReads) scheduleAndUnlock(now time.Duration) {
	deadline := s.queue.Deadline()
	wakes := false
	switch {
	case s.woken || s.stopped:
	case deadline <= now:
		s.woken = true
		wakes = true
	case deadline < s.timerAt:
		s.timerAt = deadline
		s.timer.Reset(deadline - now)
	}
	s.mu.Unlock()

	if wakes {
		s.wake()
	}
}

func (s *SharedReads) fired() {
	s.mu.Lock()
	s.timerAt = unarmed
	s.scheduleAndUnlock(s.now())
}

// majority passes on a quorum's read index. The caller must hold driver.mu.
func (s *SharedReads) majority(a engine.ReadIndex) {
	now := s.now()
	s.mu.Lock()
	s.queue.Majority(now, a)
	s.scheduleAndUnlock(now)
}

// Advance begins the reads that are due, and continues the others, given the applied index. If it returns a context,
// the caller must pass that to raft's ReadIndex, unless raft knows of no leader.
func (s *SharedReads) Advance(applied uint64) (request []byte) {
	s.mu.Lock()
	if s.queue.Pending() == 0 && !s.woken {
		s.mu.Unlock()
		return nil
	}
	s.woken = false
	return s.stepAndUnlock(applied, true)
}

// Ready is like Advance, for a Ready of raft, whose committed entries count as applied. It begins no reads, because
// their request could not be sent before the next Ready, and others may join it until then.
func (s *SharedReads) Ready(rd *raft.Ready, applied uint64) (request []byte) {
	s.mu.Lock()
	if s.queue.Pending() == 0 {
		s.mu.Unlock()
		return nil
	}

	if rd.SoftState != nil {
		s.queue.LeaderChanged()
	}
	for _, state := range rd.ReadStates {
		s.queue.Raft(s.now(), state)
	}
	return s.stepAndUnlock(applied, false)
}

func (s *SharedReads) stepAndUnlock(applied uint64, begins bool) (request []byte) {
	if now := s.now(); !s.queue.IsDue(now, applied) {
		s.scheduleAndUnlock(now)
		return nil
	}
	s.mu.Unlock()

	s.driver.request(func(e *engine.Engine, now endpoint.Instant) {
		s.mu.Lock()
		if begins {
			s.queue.Begin(now, e.Reads)
		}
		request = s.queue.Step(now, e.Reads, applied)
		s.scheduleAndUnlock(now.Mono)
	})
	return request
}

// HasFinished reports whether Take would return a read.
func (s *SharedReads) HasFinished() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queue.HasFinished()
}

// Take removes and returns the finished reads.
func (s *SharedReads) Take() []raft.ReadState {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queue.Take()
}

// Stop stops the timer. wake is no longer called.
func (s *SharedReads) Stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = true
	s.timer.Stop()
}
