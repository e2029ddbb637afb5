package endpoint

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// proposer decides when the local member proposes a new view. Voters take turns in ID order,
// ProposeStagger apart. If a ballot makes no progress, they retry with exponential backoff.
// Concurrent ballots preempt each other, so the backoff is needed for one of them to finish
// eventually (invariant V2).
type proposer struct {
	wanted      bool              // a view change is needed
	view        viewchange.ViewID // the view to be replaced
	excluded    []fabric.MemberID // members to exclude from the next view
	wantedSince time.Duration     // when the change first became necessary
	proposed    bool              // whether the local member has started a ballot for that change

	revision   uint64        // viewchange.Core.Revision at the last check
	progress   uint64        // viewchange.Core.Progress at the last check
	progressAt time.Duration // when a ballot last made progress

	attempts int           // ballots started locally in this view, capped at maxBackoff
	jitter   float64       // random fraction of the timeout that is added to it, in [0, 1)
	dueAt    time.Duration // time of the next proposal, or 0 if none is scheduled

	insistsUntil time.Duration // see Endpoint.Insist

	proposals uint64 // number of ballots started
}

// maxBackoff is the maximum number of times that BallotTimeout is doubled.
const maxBackoff = 5

// propose starts a ballot if it is the local member's turn.
func (e *Endpoint) propose() {
	p := &e.proposer
	vc := e.core.viewChange
	now := e.now.Mono

	due := p.dueAt != 0 && now >= p.dueAt
	if vc.Revision() == p.revision && !due {
		return
	}
	p.revision = vc.Revision()

	// The ballot of an isolated member could not finish, and would only preempt those of others.
	exclude, wanted := vc.WantsChange()
	if !wanted || e.isIsolated(e.suspects) {
		p.wanted = false
		p.dueAt = 0
		return
	}

	// The turns start again whenever a different change is needed, but the attempts count until a view
	// is decided.
	id := vc.ViewID()
	if !p.wanted || p.view != id || !slices.Equal(p.excluded, exclude) {
		if p.view != id {
			p.attempts = 0
		}
		p.wanted = true
		p.view = id
		p.excluded = exclude
		p.wantedSince = now
		p.proposed = false
		p.jitter = e.random.Float64()
		e.pace.activeAt = now
	}

	// A ballot that advances gets more time, whoever leads it.
	if progress := vc.Progress(); progress != p.progress {
		p.progress = progress
		p.progressAt = now
		e.pace.activeAt = now
	}

	p.dueAt = e.proposeAt(exclude)
	if now >= p.dueAt {
		e.startBallot(exclude)
	}
}

// startBallot proposes the next view, and schedules another attempt in case the ballot stalls.
func (e *Endpoint) startBallot(exclude []fabric.MemberID) {
	p := &e.proposer
	if started := e.core.propose(); !started {
		// This member may not vote in this view yet. It checks again when the revision changes.
		p.dueAt = 0
		return
	}

	p.proposals++
	p.proposed = true
	p.attempts = min(p.attempts+1, maxBackoff)
	p.progress = e.core.viewChange.Progress()
	p.progressAt = e.now.Mono
	p.wantedSince = e.now.Mono
	p.jitter = e.random.Float64()
	p.dueAt = e.proposeAt(exclude)
}

// proposeAt returns the time at which the local member should propose.
func (e *Endpoint) proposeAt(exclude []fabric.MemberID) time.Duration {
	p := &e.proposer
	turn := time.Duration(e.proposerRank(exclude)) * e.cfg.ProposeStagger

	owner, running := e.core.viewChange.Ballot()
	if !running {
		if e.voterMissing(exclude) {
			// A view without that voter would soon have to be replaced by one that includes it.
			return p.wantedSince + e.cfg.JoinWait + turn
		}
		return p.wantedSince + turn
	}

	outdated := p.wantedSince > p.progressAt
	if outdated && (owner == e.cfg.Self || slices.Contains(exclude, owner)) {
		// The ballot cannot finish, because it is waiting for a failed member or is led by one.
		return p.wantedSince + turn
	}

	// No backoff applies to the first attempt at excluding a member for which the ballot waits.
	patience := e.cfg.BallotTimeout
	if p.proposed || e.core.viewChange.Excludes(exclude) {
		patience <<= p.attempts
	}

	// The jitter separates proposers that disagree about whose turn it is.
	return p.progressAt + patience + turn + time.Duration(p.jitter*float64(patience))
}

// proposerRank returns the local member's position among the voters that are neither excluded nor
// suspected.
func (e *Endpoint) proposerRank(exclude []fabric.MemberID) (n int) {
	for _, id := range e.core.viewChange.Voters() {
		if id < e.cfg.Self && !slices.Contains(exclude, id) && !slices.Contains(e.suspects, id) {
			n++
		}
	}
	return n
}

// voterMissing reports whether an unsuspected voter has not yet published the current view, because
// it is still starting or is lagging.
func (e *Endpoint) voterMissing(exclude []fabric.MemberID) bool {
	return slices.ContainsFunc(e.core.viewChange.Voters(), func(id fabric.MemberID) bool {
		return !slices.Contains(exclude, id) && !slices.Contains(e.suspects, id) && !e.core.viewChange.KnowsView(id)
	})
}
