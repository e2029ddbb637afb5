package ordered

import (
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// stallState says whether a peer that is heard does its part. One that keeps the others waiting, or
// breaks the rules, is suspected for a while.
type stallState struct {
	progress       uint64        // barrier.Core.PeerProgress at the last check
	progressAt     time.Duration // when it last made progress, or nobody waited for it
	suspectedUntil time.Duration
	suspicions     int           // recent ones; each doubles the time of the next
	suspicionAt    time.Duration // when suspicions was last changed
	view           barrier.ViewID
	lags           []lag         // by rank in view
	missing        uint64        // number of frames of a cut that it lacks
	missingSince   time.Duration // since when it has lacked that many, over all ballots
	repairedAt     time.Duration // when frames of a cut were last sent again
}

// lag says since when a peer has received the same number of frames of one member, and lacks the
// next.
type lag struct {
	received uint64
	since    time.Duration
	resentAt time.Duration // when frames were last sent again
	resent   int           // how many
	upTo     uint64        // number of the last of them
}

const (
	// maxStallDoublings bounds how often the time of a suspicion is doubled.
	maxStallDoublings = 5
	// forgiveStallsAfter is the number of StallAfters without a suspicion after which a doubling is
	// undone.
	forgiveStallsAfter = 64
	// maxLagStalls is for how many StallAfters a member may lack one frame while it receives
	// others. A port may have to send that frame several times, with growing pauses.
	maxLagStalls = 4
	// stallChecks is the number of checks in a StallAfter.
	stallChecks = 8
)

func (e *Endpoint) stallCheckEvery() time.Duration { return e.cfg.StallAfter / stallChecks }

// checkStalls suspects members that others have waited for too long.
func (e *Endpoint) checkStalls() {
	now := e.now.Mono
	if now < e.stallsCheckedAt+e.stallCheckEvery() {
		return
	}
	late := now > e.stallsCheckedAt+e.cfg.StallAfter/2 // this loop stood still, so nobody is to blame
	e.stallsCheckedAt = now
	for _, p := range e.peers {
		s := &p.stall
		if progress := e.core.barrier.PeerProgress(p.id); late || progress != s.progress || s.suspectedUntil > now || !e.core.barrier.Blocks(p.id) {
			s.progress, s.progressAt = progress, now
		}
		if s.suspicions > 0 && now-s.suspicionAt > forgiveStallsAfter*e.cfg.StallAfter {
			s.suspicions, s.suspicionAt = s.suspicions-1, now
		}
		lacking := e.lacksCutFor(p, late)
		if now-s.progressAt >= e.cfg.StallAfter || e.lacksFrame(p, late) || s.suspectedUntil <= now && lacking >= maxLagStalls*e.cfg.StallAfter {
			e.suspectForStall(p)
		} else if lacking >= e.cfg.StallAfter/2 && now-s.repairedAt >= e.cfg.StallAfter/2 && e.core.barrier.Wedged() {
			if relays := e.core.barrier.Relays(p.id); e.canResend(p) {
				s.repairedAt = now
				e.core.repair(p.id)
			} else if !e.canReach(p.id) && len(relays) > 0 {
				s.repairedAt = now
				e.core.repairVia(relays[0], p.id)
			}
		}
	}
}

// lacksCutFor is for how long a peer has lacked the same frames of a cut. Votes are no progress
// here: where StallAfter is long, further ballots come before it is over, and the peer votes on
// each of them.
func (e *Endpoint) lacksCutFor(p *peer, late bool) time.Duration {
	s, b := &p.stall, e.core.barrier
	missing, known := b.MissingFromCut(p.id)
	if _, on := b.Ballot(); late || !on || known && missing != s.missing {
		s.missing, s.missingSince = missing, e.now.Mono
	}
	if s.missing == 0 {
		return 0
	}
	return e.now.Mono - s.missingSince
}

// lacksFrame reports whether a peer has lacked the same frame for too long, whatever else it
// receives: without that frame it can deliver nothing more of the frame's sender. Until then the
// sender sends the frame again. No port does that, since the frame was acked before it was dropped.
func (e *Endpoint) lacksFrame(p *peer, late bool) (any bool) {
	s, now := &p.stall, e.now.Mono
	if s.view != e.core.viewID {
		s.view, s.lags, late = e.core.viewID, make([]lag, len(e.core.streams)), true
	}
	idle := now-s.progressAt >= e.cfg.StallAfter/2 // otherwise it would be suspected before it gets anything
	for k := range s.lags {
		got, lags := e.core.barrier.Lags(p.id, k)
		l := &s.lags[k]
		if s.suspectedUntil > now { // already suspected; if there can be no view without it, it still needs the frame
			l.since = now
		}
		switch {
		case late || !lags || got > l.upTo && got != l.received: // it has received what was sent again, and more: the rest arrives by itself
			*l = lag{received: got, since: now, resentAt: now}
		case got != l.received:
			l.received, l.since = got, now
			if got == l.upTo && e.canResend(p) { // it has received only what was sent again
				l.resentAt, l.resent = now, 2*l.resent
				l.upTo = e.core.resend(p.id, k, l.resent)
			}
		case now-l.since >= maxLagStalls*e.cfg.StallAfter:
			any = true
		case (now-l.resentAt >= e.cfg.StallAfter || idle && l.resentAt <= s.progressAt) && e.canResend(p):
			l.resentAt, l.resent = now, 1
			l.upTo = e.core.resend(p.id, k, l.resent)
		}
	}
	return any
}

// canResend reports whether it is of use to send a peer something again. While the peer cannot be
// reached, or its port has no room, that would only add to what waits here.
func (e *Endpoint) canResend(p *peer) bool { return len(p.unsent) == 0 && e.canReach(p.id) }

// suspectForStall suspects a peer for a while.
func (e *Endpoint) suspectForStall(p *peer) {
	p.stall.suspectedUntil = e.now.Mono + e.cfg.StallAfter<<p.stall.suspicions
	p.stall.suspicions, p.stall.suspicionAt = min(p.stall.suspicions+1, maxStallDoublings), e.now.Mono
	p.stall.progressAt, p.stall.missingSince = p.stall.suspectedUntil, p.stall.suspectedUntil
	e.suspectsDueAt = e.now.Mono
}

// maxFaults bounds the faults that wait for Take.
const maxFaults = 64

// blame suspects a member whose frame or row broke the rules.
func (e *Endpoint) blame(id fabric.MemberID, err error) {
	if err == nil {
		return
	}
	if len(e.faults) < maxFaults {
		e.faults = append(e.faults, Fault{id, err})
	}
	if p := e.peer(id); p != nil && p.stall.suspectedUntil <= e.now.Mono {
		e.suspectForStall(p)
	}
}
