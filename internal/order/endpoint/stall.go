package endpoint

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// stallState tracks whether a responsive peer is making progress. A peer that blocks the other
// members or violates the protocol is suspected temporarily.
type stallState struct {
	progress   uint64        // viewchange.Core.PeerProgress at the last check
	progressAt time.Duration // last time at which the peer made progress or was not blocking anyone

	suspectedUntil time.Duration
	expelled       bool          // whether that suspicion is an expulsion; see expel.go
	delayed        bool          // whether it only delays the peer's return to the view; see stay.go
	suspicions     int           // number of recent suspicions, each of which doubles the duration of the next
	suspicionAt    time.Duration // when suspicions was last changed

	view viewchange.ViewID
	lags []lag // indexed by the sender's rank in view

	cutLag  cutLag
	safeLag safeLag
}

// suspected reports whether the peer is suspected because of a stall or a violation.
func (s *stallState) suspected(now time.Duration) bool {
	return s.suspectedUntil > now
}

// excuse restarts the peer's timers at the given time, until which it was receiving a frame from the sender with
// the rank origin. See transfer.go.
func (s *stallState) excuse(origin int, until time.Duration) {
	s.progressAt = max(s.progressAt, until)
	s.cutLag.since = max(s.cutLag.since, until)
	s.safeLag.excuse(until)

	if origin < len(s.lags) {
		l := &s.lags[origin]
		l.since = max(l.since, until)
		l.resentAt = max(l.resentAt, until)
	}
}

// A lag records how long a peer has been missing the next frame of one sender.
type lag struct {
	received uint64
	since    time.Duration
	resentAt time.Duration // time of the last retransmission
	resent   int           // frame limit of the last retransmission
	upTo     uint64        // sequence number of the last retransmitted frame
	overdue  uint64        // how many frames the local member had when it last began to retransmit
}

// The bounds of invariant V3, for each faulty member.
const (
	// MaxWaitStalls is the longest wait for a delivery, in units of StallAfter.
	MaxWaitStalls = 12
	// MaxViewsPerMinute is the highest number of views within 60 times StallAfter, apart from two for each restart.
	MaxViewsPerMinute = 40
)

const (
	// maxStallDoublings is the maximum number of times that the duration of a suspicion is doubled.
	maxStallDoublings = 5
	// forgiveStallsAfter is how long a peer must go without being suspected, in units of
	// StallAfter, before the duration of its next suspicion is halved again.
	forgiveStallsAfter = 64
	// maxLagStalls is how long, in units of StallAfter, a member may lack one frame while it
	// receives others. A port may need several retransmissions with backoff to deliver that frame.
	maxLagStalls = 4
	// stallChecks is the number of checks per StallAfter.
	stallChecks = 8
)

func (e *Endpoint) stallCheckEvery() time.Duration {
	return e.cfg.StallAfter / stallChecks
}

// checkStalls suspects the peers that have blocked progress for too long.
func (e *Endpoint) checkStalls() {
	now := e.now.Mono
	if now < e.stallsCheckedAt+e.stallCheckEvery() {
		return
	}

	// If this check is very late, the local process was paused, and the peers are not at fault.
	late := now > e.stallsCheckedAt+e.cfg.StallAfter/2
	e.stallsCheckedAt = now
	if late {
		e.resumedAt = now
	}

	for _, p := range e.peers {
		e.checkStall(p, late)
		p.earlierVersions = [2]uint64{p.earlierVersions[1], p.version}
	}
	e.checkSafe(late)
	e.checkCut(late)
	e.joinEarlySuspicions()

	if e.trustsMajority() {
		e.prolongSuspicions()
		return
	}

	// Without a majority, no view can exclude the suspects, and the next one may need them. Long suspicions
	// would keep the group down after the fault has ended.
	for _, p := range e.peers {
		p.stall.suspicions = 0
		p.stall.suspectedUntil = min(p.stall.suspectedUntil, now+e.cfg.StallAfter)
	}
}

// trustsMajority reports whether the local member is one of a majority of which it suspects nobody.
func (e *Endpoint) trustsMajority() bool { return e.trustsMajorityWithout(0) }

// trustsMajorityWithout is like trustsMajority, for a majority that does not include the given peer.
func (e *Endpoint) trustsMajorityWithout(absent fabric.MemberID) bool {
	if e.isIsolated(e.suspects) {
		return false
	}

	// With turns, e.suspects omits the stalled peers that a majority needs.
	return e.core.viewChange.IsMajority(func(id fabric.MemberID) bool {
		p := e.peer(id)
		stalled := p != nil && p.stall.suspected(e.now.Mono)
		return id != absent && !stalled && !slices.Contains(e.suspects, id)
	})
}

// connectTime is how long a new process waits for its links before it believes that a peer has failed.
const connectTime = 120 * time.Millisecond

// joinEarlySuspicions suspects the members of the view that a newly started process has never heard, if another
// member suspects them. The detector would wait for MaxSuspectAfter, although no view may be possible until then.
func (e *Endpoint) joinEarlySuspicions() {
	if e.now.Mono-e.startedAt < connectTime {
		return
	}

	for _, p := range e.peers {
		accuses := func(by *peer) bool { return e.core.viewChange.SuspectsMember(by.id, p.id) }
		if !e.detector.Monitor(p.id).Heard && slices.ContainsFunc(e.peers, accuses) {
			e.detector.Suspect(e.now.Mono, p.id)
		}
	}
}

// checkStall suspects a peer that has stalled, and retransmits to one that is about to. If late is
// true, all measurements start again.
func (e *Endpoint) checkStall(p *peer, late bool) {
	s := &p.stall
	vc := e.core.viewChange
	now := e.now.Mono

	// Time counts against a peer only while others are waiting for it. A member that holds frames back
	// may only be waiting for itself.
	progress := vc.PeerProgress(p.id)
	excused := late || s.suspected(now) || e.core.holdsBack()
	if excused || progress != s.progress || !vc.Blocks(p.id) {
		s.progress = progress
		s.progressAt = now
	}

	if s.suspicions > 0 && now-s.suspicionAt > forgiveStallsAfter*e.cfg.StallAfter {
		s.suspicions--
		s.suspicionAt = now
	}

	// A peer can make progress in general and still never get the frame that matters.
	if now-s.progressAt >= e.cfg.StallAfter || e.checkLags(p, late) {
		e.suspectForStall(p)
	}
}

// checkLags reports whether a peer has lacked the same frame for too long, regardless of what else
// it receives, or whether one of its own frames has failed to arrive here for that long. Until
// the limit is reached, checkLags retransmits the frame. The port will not do so, because the
// frame was acknowledged before it was dropped.
func (e *Endpoint) checkLags(p *peer, restart bool) (stuck bool) {
	s := &p.stall
	now := e.now.Mono
	if s.view != e.core.viewID {
		// Ranks have a meaning only within one view.
		s.view = e.core.viewID
		s.lags = make([]lag, len(e.core.streams))
		restart = true
	}

	// If the peer has made no progress for half of StallAfter, retransmit now, before it is
	// suspected.
	idle := now-s.progressAt >= e.cfg.StallAfter/2

	for k := range s.lags {
		got, lags := e.core.viewChange.Lags(p.id, k)
		l := &s.lags[k]

		// Do not suspect the peer again while it is suspected, but keep retransmitting, because no
		// view may be able to form without it.
		if s.suspected(now) || e.core.holdsBack() {
			l.since = now
		}

		advanced := got != l.received
		caughtUp := !lags || (advanced && got > l.upTo && got >= l.overdue)
		resentSinceProgress := l.resent > 0 && l.resentAt > s.progressAt
		resendDue := now-l.resentAt >= e.cfg.StallAfter || (idle && !resentSinceProgress)
		switch {
		case restart || caughtUp:
			// Once the peer is beyond the retransmitted and the overdue frames, the rest is arriving normally.
			*l = lag{received: got, since: now, resentAt: now}
		case advanced:
			l.received = got
			l.since = now
			// If the peer has received the retransmitted frames and still lags, retransmit twice as many.
			if got >= l.upTo && e.canResend(p) {
				e.resendLacked(p, k, 2*l.resent)
			}
		case now-l.since >= maxLagStalls*e.cfg.StallAfter:
			stuck = true
		case resendDue && e.canResend(p):
			// Begin with one frame, because the others may be waiting in the peer's reorder queue.
			l.overdue = e.core.viewChange.Received(k)
			e.resendLacked(p, k, 1)
		}
	}
	return stuck
}

// resendLacked retransmits up to n frames of the sender with the rank origin to a peer.
func (e *Endpoint) resendLacked(p *peer, origin, n int) {
	l := &p.stall.lags[origin]
	l.resentAt = e.now.Mono
	l.resent = n
	l.upTo = e.core.resend(p.id, origin, n)
}

// canResend reports whether a retransmission to the peer is worthwhile. While the peer is
// unreachable or the port is congested, it would only grow the local backlog.
func (e *Endpoint) canResend(p *peer) bool {
	return len(p.unsent) == 0 && e.canReach(p.id)
}

// suspectForStall suspects a peer for StallAfter, doubled for each recent suspicion.
func (e *Endpoint) suspectForStall(p *peer) {
	s := &p.stall
	s.suspectedUntil = e.now.Mono + e.cfg.StallAfter<<s.suspicions
	s.expelled = false
	s.delayed = false
	s.suspicions = min(s.suspicions+1, maxStallDoublings)
	s.suspicionAt = e.now.Mono

	// The time of the suspicion does not count toward the next one.
	s.progressAt = s.suspectedUntil
	e.suspectsDueAt = e.now.Mono
}

// Unanswered records that a peer has left the caller's packets unanswered since the given time. It is suspected like
// one whose frames do not arrive.
func (e *Endpoint) Unanswered(id fabric.MemberID, since time.Duration) {
	p := e.peer(id)
	if p == nil {
		return
	}

	since = max(since, e.resumedAt, p.stall.suspectedUntil)
	if e.now.Mono-since >= maxLagStalls*e.cfg.StallAfter {
		e.suspectForStall(p)
	}
}

// maxFaults bounds the number of faults queued for Take.
const maxFaults = 64

// Blame records a protocol violation and suspects the offending member. It does nothing if err is
// nil.
func (e *Endpoint) Blame(id fabric.MemberID, err error) {
	if err == nil {
		return
	}

	if len(e.faults) < maxFaults {
		e.faults = append(e.faults, Fault{Member: id, Err: err})
	}

	// A burst of violations counts as one suspicion, instead of doubling its duration each time.
	if p := e.peer(id); p != nil && !p.stall.suspected(e.now.Mono) {
		e.suspectForStall(p)
	}
}
