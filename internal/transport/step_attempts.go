package transport

import (
	"context"
	"errors"
	"sync"

	"go.etcd.io/raft/v3"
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
	if st.cfg.QueuesAttempts {
		return st.queueAttempts(ctx, p, attempts)
	}

	err := st.stepAdmitted(ctx, p, []*raftpb.Message{joinAttempts(attempts)})
	st.finishAttempts(attempts...)
	return err
}

// queueAttempts takes the place of stepAttempts with Config.QueuesAttempts. An attempt that waits in the program's
// queue is not finished, so any number of Readys may lack it.
func (st *stepper) queueAttempts(ctx context.Context, p *peer, attempts []*raftpb.Message) (failed error) {
	for i, m := range attempts {
		err := st.stepAdmitted(ctx, p, attempts[i:i+1])
		if err == nil {
			continue
		}

		st.discardAttempt(m)
		if !errors.Is(err, raft.ErrProposalDropped) { // The drop rule reports that one.
			failed = err
		}
	}
	return failed
}

const (
	// maxJoinedBytes limits the proposals that StepAttempts makes, so that their appends are ordinary frames.
	maxJoinedBytes = 64 << 10
	// entryOverhead is the most that the encoding of an entry adds to its data.
	entryOverhead = 32
)

// StepAttempts passes attempts that the program has queued, oldest first, to step; see Config.QueuesAttempts. That
// must return only when raft has taken the message, as raft.RawNode.Step does.
//
// Attempts of one term share a proposal, for which raft prepares one append to each follower. It would send the
// entries beyond raft.Config.MaxSizePerMsg only after a response, so no proposal of several exceeds maxSizePerMsg.
func (t *Transport) StepAttempts(attempts []*raftpb.Message, maxSizePerMsg uint64, step func(*raftpb.Message)) {
	for rest := attempts; len(rest) > 0; {
		n := joinable(rest, min(maxSizePerMsg, maxJoinedBytes))
		step(joinAttempts(rest[:n]))
		rest = rest[n:]
	}
	t.stepper.finishAttempts(attempts...)
}

// joinable returns how many of the first attempts can share a proposal of up to limit bytes, but at least 1.
func joinable(attempts []*raftpb.Message, limit uint64) int {
	var size uint64
	for i, m := range attempts {
		size += uint64(len(m.Entries[0].GetData())) + entryOverhead
		if size > limit || m.GetTerm() != attempts[0].GetTerm() {
			return max(i, 1)
		}
	}
	return len(attempts)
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
	joined.Entries = make([]*raftpb.Entry, len(attempts))
	for i, m := range attempts {
		joined.Entries[i] = m.Entries[0]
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
