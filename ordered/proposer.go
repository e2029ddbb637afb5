package ordered

import (
	"slices"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// proposer decides when this member proposes a new view. Voters take turns in the order of their
// ids, each one ProposeStagger after the one before. If a ballot makes no progress they start
// again, after longer and longer pauses: concurrent ballots disturb each other, and one of them has
// to be left alone for as long as it needs (V2).
type proposer struct {
	wanted      bool              // the view should change
	view        barrier.ViewID    // which one
	excluded    []fabric.MemberID // whom the next one leaves out
	wantedSince time.Duration     // when this change was first wanted
	revision    uint64            // of the barrier, at the last check
	progress    uint64            // of the ballots, at the last check
	progressAt  time.Duration     // when a ballot last made progress
	attempts    int               // ballots of this member in this view, at most maxBackoff
	jitter      float64           // 0 to 1: how much of another BallotTimeout this attempt waits
	dueAt       time.Duration     // when this member proposes, 0: not now

	proposals uint64 // number of ballots started
}

// maxBackoff bounds how often BallotTimeout is doubled.
const maxBackoff = 5

// propose starts a ballot when it is this member's turn.
func (e *Endpoint) propose() {
	p, b, now := &e.proposer, e.core.barrier, e.now.Mono
	if s := b.Revision(); s == p.revision && (p.dueAt == 0 || now < p.dueAt) {
		return
	} else {
		p.revision = s
	}
	exclude, wanted := b.WantsChange()
	if !wanted || e.isIsolated(e.suspects) {
		p.wanted, p.dueAt = false, 0
		return
	}
	id := b.ViewID()
	if !p.wanted || p.view != id || !slices.Equal(p.excluded, exclude) {
		if p.view != id {
			p.attempts = 0
		}
		p.wanted, p.view, p.excluded, p.wantedSince = true, id, exclude, now
		p.jitter, e.activeAt = e.random.Float64(), now
	}
	if m := b.Progress(); m != p.progress {
		p.progress, p.progressAt, e.activeAt = m, now, now
	}
	p.dueAt = e.proposeAt(exclude)
	if now < p.dueAt {
		return
	}
	if !e.core.propose() {
		p.dueAt = 0 // this voter may not vote in the view yet; Revision tells when it can
		return
	}
	p.proposals++
	p.attempts = min(p.attempts+1, maxBackoff)
	p.progress, p.progressAt, p.wantedSince, p.jitter = b.Progress(), now, now, e.random.Float64()
	p.dueAt = e.proposeAt(exclude)
}

// proposeAt is when this member is to propose.
func (e *Endpoint) proposeAt(exclude []fabric.MemberID) time.Duration {
	p, b := &e.proposer, e.core.barrier
	owner, running := b.Ballot()
	turn := time.Duration(e.proposerRank(exclude)) * e.cfg.ProposeStagger
	switch {
	case !running && e.voterMissing(exclude):
		return p.wantedSince + e.cfg.JoinWait + turn
	case !running && len(exclude) > 0:
		return p.wantedSince + e.cfg.ExcludeAfter + turn
	case !running:
		return p.wantedSince + turn
	case p.wantedSince > p.progressAt && (owner == e.cfg.Self || slices.Contains(exclude, owner)):
		// The ballot cannot finish: it waits for a member that is gone, or that one leads it.
		return p.wantedSince + turn
	}
	patience := e.cfg.BallotTimeout << p.attempts
	return p.progressAt + patience + turn + time.Duration(p.jitter*float64(patience))
}

// proposerRank is this member's place among the voters that stay.
func (e *Endpoint) proposerRank(exclude []fabric.MemberID) (n int) {
	for _, id := range e.core.barrier.Voters() {
		if id < e.cfg.Self && !slices.Contains(exclude, id) && !slices.Contains(e.suspects, id) {
			n++
		}
	}
	return n
}

// voterMissing reports whether a voter that nobody suspects has not shown that it knows the view:
// it is starting, or behind.
func (e *Endpoint) voterMissing(exclude []fabric.MemberID) bool {
	return slices.ContainsFunc(e.core.barrier.Voters(), func(id fabric.MemberID) bool {
		return !slices.Contains(exclude, id) && !slices.Contains(e.suspects, id) && !e.core.barrier.KnowsView(id)
	})
}
