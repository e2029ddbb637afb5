package patient

import (
	"context"
	"sync"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
)

// Patience is how long after the start of a measurement its callers wait for it. A file system normally answers
// from memory, but one that is remote or implemented in user space can hang.
const Patience = 250 * time.Millisecond

// A Probe runs one measurement at a time, so a disk that hangs holds up a single goroutine. It is safe for concurrent
// use.
type Probe[T any] struct {
	// Measure makes a measurement. Its calls never overlap.
	Measure func() T

	mu   sync.Mutex // guards last
	last *Measurement[T]
}

// A Measurement is one call of [Probe.Measure].
type Measurement[T any] struct {
	deadline time.Time
	done     chan struct{}
	result   T // valid once done is closed
}

// Begin returns the running measurement, or else starts one.
func (p *Probe[T]) Begin() *Measurement[T] {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.last == nil || chans.IsClosed(p.last.done) {
		m := &Measurement[T]{deadline: time.Now().Add(Patience), done: make(chan struct{})}
		p.last = m
		go func() {
			defer close(m.done)
			m.result = p.Measure()
		}()
	}
	return p.last
}

// Await returns the result, or the zero value if there is none within [Patience] of the measurement's start.
func (m *Measurement[T]) Await() T {
	ctx, cancel := context.WithDeadline(context.Background(), m.deadline)
	defer cancel()

	// The wait for another measurement may have used up the time.
	if chans.Await(ctx, m.done) || chans.IsClosed(m.done) {
		return m.result
	}

	var unknown T
	return unknown
}
