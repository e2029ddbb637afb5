package simulate

import (
	"encoding/binary"
	"math"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// readWakeTime is how long a Node's raft loop takes to notice a new read. Others may join it meanwhile.
const readWakeTime = 50 * time.Microsecond

// sharesReads reports whether the members serve their gets as a raftdv.Node does.
func (c *Config) sharesReads() bool {
	return c.library || c.hooks.sharedReads != nil
}

// readQueue is implemented by engine.SharedReads. Tests wrap it to inject bugs.
type readQueue interface {
	Add(time.Duration, engine.SharedRead) (uint64, bool)
	Begin(endpoint.Instant, engine.ReadRules)
	Deadline() time.Duration
	Gathered(time.Duration, uint64)
	IsDue(time.Duration, uint64) bool
	LeaderChanged()
	Majority(time.Duration, engine.ReadIndex)
	Raft(time.Duration, raft.ReadState)
	Step(endpoint.Instant, engine.ReadRules, uint64) []byte
	Take() []raft.ReadState
}

// sharedReads holds the pending gets of a node that runs as a raftdv.Node.
type sharedReads struct {
	n     *node
	queue readQueue
	check sharedReadCheck
	lead  uint64 // as of the last Ready
}

// shared returns the node's sharedReads, or nil if each of its gets makes a request of its own.
func (n *node) shared() *sharedReads {
	if n.sharedReads != nil || !n.c.cfg.sharesReads() {
		return n.sharedReads
	}

	// The numbers of the first process wrap around.
	s := &sharedReads{n: n, queue: engine.NewSharedReads(n.inc<<32 - 1<<32 - 100)}
	s.check.init()
	if h := n.c.cfg.hooks.sharedReads; h != nil {
		s.queue = h(s.queue)
	}
	n.sharedReads = s
	return s
}

// add begins a get, and reports whether it was accepted.
func (s *sharedReads) add(call *call, testsLeadership bool) bool {
	n := s.n
	now := n.instant().Mono
	r := engine.SharedRead{
		Context:         binary.LittleEndian.AppendUint64(nil, call.number),
		Deadline:        now + callTimeout,
		TestsLeadership: testsLeadership,
	}

	gathers, ok := s.queue.Add(now, r)
	if !ok {
		return false
	}
	s.check.began(call, r)

	if gathers != 0 {
		n.gather(call, func() {
			s.queue.Gathered(n.instant().Mono, gathers)
			s.step()
		})
	}
	s.wake(now + readWakeTime)
	return true
}

// ready passes on the leader and the read indexes of a Ready.
func (s *sharedReads) ready(states []raft.ReadState) {
	if s.lead != s.n.lead {
		s.lead = s.n.lead
		s.queue.LeaderChanged()
	}
	for _, state := range states {
		s.check.raftAnswered(state.RequestCtx)
		s.queue.Raft(s.n.instant().Mono, state)
	}
}

func (s *sharedReads) majority(answer engine.ReadIndex) {
	s.check.majorityAnswered(answer.Question)
	s.queue.Majority(s.n.instant().Mono, answer)
}

// step continues the gets that are due, and completes those that have finished.
func (s *sharedReads) step() {
	n := s.n
	now := n.instant()
	if s.queue.IsDue(now.Mono, n.applied) {
		s.queue.Begin(now, s)
		if request := s.queue.Step(now, s, n.applied); request != nil && n.lead != raft.None {
			s.check.requested(request)
			n.rn.ReadIndex(request)
		}
	}
	s.wake(now.Mono + 1)

	for _, state := range s.queue.Take() {
		if call := s.check.served(n, now.Mono, state); call != nil {
			call.done(n.state.value[call.key])
		}
	}
}

// wake schedules a step for the queue's deadline, but not before the given time.
func (s *sharedReads) wake(earliest time.Duration) {
	if deadline := s.queue.Deadline(); deadline != math.MaxInt64 {
		s.n.wakeReads(max(deadline, earliest))
	}
}

// The methods below implement engine.ReadRules with the node's engine, which may have injected bugs.

func (s *sharedReads) Begin(now endpoint.Instant, testsLeadership bool) engine.Read {
	r := s.n.eng.BeginRead(now, testsLeadership)
	s.check.questioned(r.Question)
	return r
}

func (s *sharedReads) Ask(now endpoint.Instant, question uint64) {
	s.n.features.Reads.Ask(now, question)
}

func (s *sharedReads) Step(now endpoint.Instant, r *engine.Read, applied uint64) engine.ReadStep {
	return s.n.eng.ReadStep(now, r, applied)
}
