package transport

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// Up to maxJoinedAttempts attempts that are queued together, of up to maxJoinableBytes each, enter raft as
// one proposal. Raft then prepares one append for each follower, and not one for each attempt.
const (
	maxJoinedAttempts = 64
	maxJoinableBytes  = 4 << 10
)

// runProposals passes a peer's forwarded proposals to raft. It has its own goroutine because raft
// blocks proposals while there is no leader, and that must not delay other messages.
func (st *stepper) runProposals(p *peer) {
	for {
		select {
		case m := <-p.proposals:
			if !st.driver.waitAfterStall(p.ctx, st.driver.mu.Lock) {
				return
			}
			st.stepQueued(p, m)
		case <-p.ctx.Done():
			return
		}
	}
}

// stepQueued passes m to raft, followed by the proposals that are queued by now. They share one wait after
// a stall. A member that is starved of CPU time stalls again during every wait, and would otherwise accept
// only a few proposals a second.
func (st *stepper) stepQueued(p *peer, m *raftpb.Message) {
	batch := []*raftpb.Message{m}
	for range len(p.proposals) {
		if p.ctx.Err() != nil {
			return
		}

		next := <-p.proposals
		if len(batch) == maxJoinedAttempts || !canJoin(batch[0], next) {
			st.stepJoined(p, batch)
			batch = batch[:0]
		}
		batch = append(batch, next)
	}
	st.stepJoined(p, batch)
}

// canJoin reports whether a and b are attempts of one member and term to append one small, ordinary entry.
func canJoin(a, b *raftpb.Message) bool {
	isSmall := func(m *raftpb.Message) bool {
		return len(m.Entries) == 1 && len(m.Entries[0].GetData()) <= maxJoinableBytes && !IsConfChange(m)
	}
	sameHeader := a.GetFrom() == b.GetFrom() && a.GetTerm() == b.GetTerm()
	return engine.IsAttempt(a) && sameHeader && isSmall(a) && isSmall(b)
}

// stepJoined is like stepOne, for a single proposal or for attempts that canJoin accepts. It overwrites batch.
func (st *stepper) stepJoined(p *peer, batch []*raftpb.Message) {
	if len(batch) == 1 {
		st.stepOne(p, batch[0])
		return
	}

	batch = slices.DeleteFunc(batch, func(m *raftpb.Message) bool {
		err := st.checkProposal(p.member, "", m)
		if err != nil {
			p.refuse(err)
		}
		return err != nil
	})
	st.driver.input(func(e *engine.Engine, now endpoint.Instant) {
		batch = slices.DeleteFunc(batch, func(m *raftpb.Message) bool { return !e.Receive(now, p.member, m) })
	})
	if len(batch) > 0 {
		st.logError(p, st.stepAttempts(p.ctx, p, batch...))
	}
}
