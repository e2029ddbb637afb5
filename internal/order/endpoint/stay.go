package endpoint

import (
	"slices"
	"time"

	"github.com/raftdv/dv/internal/order/viewchange"
)

// This file decides when an unreliable member may return to the view. Each return and each exclusion pauses the group.

// returnStalls is how long after its last return a process that has left the view stays out, in units of StallAfter.
// It does not apply to one that is suspected of stalling, whose absence doubles instead.
const returnStalls = 4

// A stay describes a peer's membership of the view.
type stay struct {
	instance viewchange.Instance // zero while the peer is outside the view
	joinedAt time.Duration
	hasLeft  bool // whether the peer has ever left a view
}

func (s *stay) inView() bool { return s.instance != viewchange.Instance{} }

// hasRestarted reports whether the peer's newest row is not from the process that belongs to the view.
func (p *peer) hasRestarted() bool { return p.incarnation != p.stay.instance.Incarnation }

// prolongSuspicions lets the suspicions outlast a view change that is to exclude a stalled member. The next ballot
// would otherwise wait for that member again. Earlier suspects stay out for as long, because two faulty members
// could otherwise take turns at blocking the group.
func (e *Endpoint) prolongSuspicions() {
	now := e.now.Mono
	_, running := e.core.viewChange.Ballot()
	isToLeave := func(p *peer) bool { return p.stay.inView() && p.stall.suspected(now) }
	excludes := running && slices.ContainsFunc(e.peers, isToLeave)
	if !excludes && !e.keepsSuspectsOut {
		return
	}

	for _, p := range e.peers {
		s := &p.stall
		isOutside := !p.stay.inView() || p.hasRestarted()
		isEarlierSuspect := isOutside && s.suspicions > 0 && p.id != e.leader
		if isEarlierSuspect || (excludes && s.suspected(now)) {
			s.suspectedUntil = max(s.suspectedUntil, now+e.cfg.StallAfter/2)
		}
	}
}

// KeepSuspectsOut records whether the caller needs the present view to last. While it does, the members that were
// recently suspected of stalling cannot join, unless a majority needs them.
func (e *Endpoint) KeepSuspectsOut(on bool) { e.keepsSuspectsOut = on }

// checkStays delays the next return of the peers that have left the view soon after their last. A flapping link
// would otherwise pause the group for two view changes in every cycle.
func (e *Endpoint) checkStays() {
	if e.staysCheckedIn == e.core.viewID {
		return
	}
	e.staysCheckedIn = e.core.viewID
	e.restartCutWaits()
	now := e.now.Mono

	for _, p := range e.peers {
		var instance viewchange.Instance
		if rank, _ := e.core.memberRank(p.id); rank >= 0 {
			instance = e.core.view.Members[rank]
		}

		s := &p.stay
		if instance == s.instance {
			continue
		}

		if s.inView() {
			e.delayReturn(p)
			s.hasLeft = true
		}
		s.instance = instance
		s.joinedAt = now
	}
}

// delayReturn suspects a peer that has just left the view until it may return, unless the group needs it.
func (e *Endpoint) delayReturn(p *peer) {
	s := &p.stall
	now := e.now.Mono
	earliest := p.stay.joinedAt + returnStalls*e.cfg.StallAfter
	isNeeded := p.id == e.leader || !e.trustsMajorityWithout(p.id)
	if !p.stay.hasLeft || now >= earliest || s.suspected(now) || isNeeded {
		return
	}

	s.suspicions = max(s.suspicions, 1)
	s.suspicionAt = now

	if !p.hasRestarted() {
		s.suspectedUntil = earliest
		s.delayed = true
		e.suspectsDueAt = now
	}
}

// noteRestart lets the new process of a peer return at once. Whatever restarts it limits how often that happens.
func (e *Endpoint) noteRestart(p *peer) {
	if p.stall.delayed && !e.keepsSuspectsOut {
		e.forgive(p)
	}
}
