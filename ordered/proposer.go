package ordered

import (
	"slices"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// proposer decides when the local member proposes a new view. Voters take turns in ID order,
// ProposeStagger apart. If a ballot makes no progress, they retry with exponential backoff.
// Concurrent ballots preempt each other, so the backoff is needed for one of them to finish
// eventually (invariant V2).
type proposer struct {
	wanted      bool              // a view change is needed
	view        barrier.ViewID    // the view to be replaced
	excluded    []fabric.MemberID // members to exclude from the next view
	wantedSince time.Duration     // when the change first became necessary
	revision    uint64            // barrier.Core.Revision at the last check
	progress    uint64            // barrier.Core.Progress at the last check
	progressAt  time.Duration     // when a ballot last made progress
	attempts    int               // ballots started locally in this view, capped at maxBackoff
	jitter      float64           // random fraction of the timeout that is added for this attempt to change the view, in [0, 1)
	dueAt       time.Duration     // time of the next proposal, or 0 if none is scheduled

	proposals uint64 // number of ballots started
}

// maxBackoff is the maximum number of times that BallotTimeout is doubled.
const maxBackoff = 5

// propose starts a ballot if it is the local member's turn.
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
		// this member is not allowed to vote in this view yet; it checks again when
		// barrier.Core.Revision changes
		p.dueAt = 0
		return
	}
	p.proposals++
	p.attempts = min(p.attempts+1, maxBackoff)
	p.progress, p.progressAt, p.wantedSince, p.jitter = b.Progress(), now, now, e.random.Float64()
	p.dueAt = e.proposeAt(exclude)
}

// proposeAt returns the time at which the local member should propose.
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
		// The ballot cannot finish, because it is waiting for a failed member or is led by one.
		return p.wantedSince + turn
	}
	patience := e.cfg.BallotTimeout << p.attempts
	return p.progressAt + patience + turn + time.Duration(p.jitter*float64(patience))
}

// proposerRank returns the local member's position among the voters that are neither excluded nor
// suspected.
func (e *Endpoint) proposerRank(exclude []fabric.MemberID) (n int) {
	for _, id := range e.core.barrier.Voters() {
		if id < e.cfg.Self && !slices.Contains(exclude, id) && !slices.Contains(e.suspects, id) {
			n++
		}
	}
	return n
}

// voterMissing reports whether an unsuspected voter has not yet published the current view, because
// it is still starting or is lagging.
func (e *Endpoint) voterMissing(exclude []fabric.MemberID) bool {
	return slices.ContainsFunc(e.core.barrier.Voters(), func(id fabric.MemberID) bool {
		return !slices.Contains(exclude, id) && !slices.Contains(e.suspects, id) && !e.core.barrier.KnowsView(id)
	})
}
