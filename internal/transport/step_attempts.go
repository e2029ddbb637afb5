package transport

import (
	"context"
	"sync"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/engine"
)

// stepAttempts passes one attempt, or several that canJoin accepts, to this leader's raft as one proposal. p is
// the peer that forwarded them, or nil for the leader's own. Every attempt must take this path.
//
// The order of the two steps keeps a write from being committed twice (invariant X1 in
// docs/contributing/invariants.md). Once an attempt is finished, the engine expects its entry within two
// Readys, and otherwise tells the proposer that raft has dropped it. Raft.Process can block for any number of
// Readys. If the attempt were finished first, raft could append both the attempt and its retry.
func (st *stepper) stepAttempts(ctx context.Context, p *peer, attempts ...*raftpb.Message) error {
	err := st.stepAdmitted(ctx, p, []*raftpb.Message{joinAttempts(attempts)})
	st.finishAttempts(attempts...)
	return err
}

// discardAttempt takes the place of stepAttempts for an attempt that will never be passed to raft.
func (st *stepper) discardAttempt(m *raftpb.Message) { st.finishAttempts(m) }

// joinAttempts returns a proposal with the entries of all attempts, of which there must be at least one.
func joinAttempts(attempts []*raftpb.Message) *raftpb.Message {
	first := attempts[0]
	if len(attempts) == 1 {
		return first
	}

	joined := &raftpb.Message{Type: first.Type, From: first.From, To: first.To, Term: first.Term}
	for _, m := range attempts {
		joined.Entries = append(joined.Entries, m.Entries[0])
	}
	return joined
}

// finishAttempts records that raft has either appended the attempts or never will. Only the functions above
// may call it. The caller must not hold driver.mu.
func (st *stepper) finishAttempts(attempts ...*raftpb.Message) {
	if filled := st.finished.add(attempts); filled {
		st.driver.mu.Lock()
		defer st.driver.mu.Unlock()
		st.finished.report(st.driver.engine)
	}
}

// maxFinishedAttempts is the number of finished attempts at which the engine is told of them without waiting
// for a Ready.
const maxFinishedAttempts = 1024

// finishedAttempts holds the finished attempts that the engine does not know about yet. The engine needs to know
// only at the next Ready, so a write does not queue for the driver's lock a second time.
type finishedAttempts struct {
	mu       sync.Mutex // guards attempts, and is acquired after driver.mu
	attempts []*raftpb.Message
}

// add records attempts, and reports whether this call has reached maxFinishedAttempts.
func (f *finishedAttempts) add(attempts []*raftpb.Message) (filled bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	hadRoom := len(f.attempts) < maxFinishedAttempts
	f.attempts = append(f.attempts, attempts...)
	return hadRoom && len(f.attempts) >= maxFinishedAttempts
}

// report tells the engine about the attempts, and forgets them. The caller must hold driver.mu.
func (f *finishedAttempts) report(e *engine.Engine) {
	f.mu.Lock()
	defer f.mu.Unlock()

	for _, m := range f.attempts {
		e.Retries.Stepped(m)
	}
	clear(f.attempts)
	f.attempts = f.attempts[:0]
}
