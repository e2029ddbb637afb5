package raftdv

import (
	"context"
	"slices"
	"time"

	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/ordered"
)

// A Program is what runs on raft, as far as Transport.Read has to know it. All methods may be called concurrently.
type StateMachine interface {
	// Lead is the leader that raft has shown last, 0 if there is none.
	Lead() uint64
	// AppliedIndex is that of the last entry that was applied.
	AppliedIndex() uint64
	// ApplyWait returns a channel that is closed when all up to an index is applied.
	ApplyWait(index uint64) <-chan struct{}
}

// quorumReads holds the reads that are waiting for a quorum's response.
type quorumReads struct {
	*env
	driver  *driver
	waiting []*reader // guarded by driver.mu
}

// A reader is a read that waits.
type reader struct {
	engine.Read
	answer chan uint64 // holds one: the index that a majority has named
}

// Floor is the index that has to be applied before this member says anything that is as of now, and that it did not
// call Read for: how long a lease lasts is such a thing.
func (t *Transport) Floor() uint64 {
	if !t.cfg.EarlyCommit {
		return 0
	}
	t.driver.mu.Lock()
	defer t.driver.mu.Unlock()
	return t.driver.engine.Floor()
}

// Read returns when a linearizable read may look at what p has applied. readIndex is how p finds that out by raft: it asks for a read index
// and waits until that is applied. It is called where a majority cannot be asked, or does not answer soon; after that it may be
// called again, and its context ends with Read if it is still running then.
func (t *Transport) Read(ctx context.Context, p StateMachine, readIndex func(context.Context) error) error {
	if !t.cfg.QuorumReads && !t.cfg.EarlyCommit {
		return readIndex(ctx)
	}
	return t.reads.read(ctx, p, readIndex)
}

// read implements Transport.Read.
func (q *quorumReads) read(ctx context.Context, p StateMachine, readIndex func(context.Context) error) error {
	var applied uint64
	r := q.begin(p.Lead() == uint64(q.localID))
	defer q.end(r)
	var byRaft chan error
	for {
		applied = max(applied, p.AppliedIndex())
		s, in := q.step(r, applied)
		if s.Done {
			return nil
		}
		if s.AskRaft && r.Question == 0 {
			if err := readIndex(ctx); err != nil {
				return err
			}
			r.Raft(0)
			continue
		}
		if s.AskRaft {
			asking, cancel := context.WithCancel(ctx)
			defer cancel()
			byRaft = make(chan error, 1)
			go func(done chan<- error) { done <- readIndex(asking) }(byRaft)
		}
		var reached <-chan struct{}
		if s.Applied != 0 {
			reached = p.ApplyWait(s.Applied)
		}
		var again <-chan time.Time
		if s.Until != 0 {
			again = time.After(in)
		}
		select {
		case index := <-r.answer:
			r.Majority(index)
		case err := <-byRaft:
			if err != nil {
				return err
			}
			r.Raft(0)
		case <-reached:
			applied = s.Applied
		case <-again:
		case <-ctx.Done():
			return ctx.Err()
		case <-q.ctx.Done():
			return readIndex(ctx) // which knows what to say when all ends
		}
	}
}

func (q *quorumReads) begin(leads bool) *reader {
	r := new(reader)
	q.driver.input(func(m *engine.Engine, now ordered.Instant) {
		if r.Read = m.BeginRead(now, leads); r.Question != 0 {
			r.answer = make(chan uint64, 1)
			q.waiting = append(q.waiting, r)
		}
	})
	return r
}

// step is the engine's, and the time until it wants to be asked again.
func (q *quorumReads) step(r *reader, applied uint64) (s engine.ReadStep, in time.Duration) {
	q.driver.mu.Lock()
	defer q.driver.mu.Unlock()
	now := q.driver.now()
	s = q.driver.engine.ReadStep(now, &r.Read, applied)
	return s, s.Until - now.Mono
}

func (q *quorumReads) end(r *reader) {
	if r.Question == 0 {
		return
	}
	q.driver.mu.Lock()
	defer q.driver.mu.Unlock()
	q.waiting = slices.DeleteFunc(q.waiting, func(o *reader) bool { return o == r })
}

// answer hands reads what a majority has answered; mu is held.
func (q *quorumReads) answer(a engine.ReadIndex) {
	if a.Question == 0 {
		return
	}
	q.waiting = slices.DeleteFunc(q.waiting, func(r *reader) bool {
		if r.Question > a.Question {
			return false
		}
		r.answer <- a.Index // it is answered once
		return true
	})
}
