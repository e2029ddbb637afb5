package ordered

import (
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// stallState tracks whether a responsive peer is making progress. A peer that blocks the other
// members or violates the protocol is suspected temporarily.
type stallState struct {
	progress       uint64        // barrier.Core.PeerProgress at the last check
	progressAt     time.Duration // last time at which the peer made progress or was not blocking anyone
	suspectedUntil time.Duration
	suspicions     int           // number of recent suspicions, each of which doubles the duration of the next
	suspicionAt    time.Duration // when suspicions was last changed
	view           barrier.ViewID
	lags           []lag         // how long the peer has lacked each sender's next frame; indexed by the sender's position in view
	missing        uint64        // number of frames that the peer must still receive before the view change can complete
	missingSince   time.Duration // when missing last changed, regardless of new ballots
	repairedAt     time.Duration // when those missing frames were last retransmitted
}

// A lag records how long a peer has been missing the next frame of one sender.
type lag struct {
	received uint64
	since    time.Duration
	resentAt time.Duration // time of the last retransmission
	resent   int           // frame limit of the last retransmission
	upTo     uint64        // sequence number of the last retransmitted frame
}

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

func (e *Endpoint) stallCheckEvery() time.Duration { return e.cfg.StallAfter / stallChecks }

// checkStalls suspects the peers that have blocked progress for too long.
func (e *Endpoint) checkStalls() {
	now := e.now.Mono
	if now < e.stallsCheckedAt+e.stallCheckEvery() {
		return
	}
	// If this check is very late, the local process was paused, and the peers are not at fault.
	late := now > e.stallsCheckedAt+e.cfg.StallAfter/2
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

// lacksCutFor returns how long a peer has lacked the same frames that it needs before the view
// change can complete. Votes do not count as progress here. With a long StallAfter, new ballots
// start before it elapses, and a stalled peer would vote in each of them.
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

// lacksFrame reports whether a peer has lacked the same frame for too long, regardless of what else
// it receives. Without that frame the peer cannot deliver later frames of the same sender. Until
// the limit is reached, lacksFrame retransmits the frame. The port will not do so, because the
// frame was acknowledged before it was dropped.
func (e *Endpoint) lacksFrame(p *peer, late bool) (any bool) {
	s, now := &p.stall, e.now.Mono
	if s.view != e.core.viewID {
		s.view, s.lags, late = e.core.viewID, make([]lag, len(e.core.streams)), true
	}
	// If the peer has made no progress for half of StallAfter, retransmit now, before it is
	// suspected.
	idle := now-s.progressAt >= e.cfg.StallAfter/2
	for k := range s.lags {
		got, lags := e.core.barrier.Lags(p.id, k)
		l := &s.lags[k]
		// Do not suspect the peer again while it is suspected, but keep retransmitting, because no
		// view may be able to form without it.
		if s.suspectedUntil > now {
			l.since = now
		}
		switch {
		case late || !lags || got > l.upTo && got != l.received:
			// the peer has caught up beyond the retransmitted frames, so the rest is arriving normally
			*l = lag{received: got, since: now, resentAt: now}
		case got != l.received:
			l.received, l.since = got, now
			// The peer has received the retransmitted frames and nothing after them, so retransmit
			// twice as many.
			if got == l.upTo && e.canResend(p) {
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

// canResend reports whether a retransmission to the peer is worthwhile. While the peer is
// unreachable or the port is congested, it would only grow the local backlog.
func (e *Endpoint) canResend(p *peer) bool { return len(p.unsent) == 0 && e.canReach(p.id) }

// suspectForStall suspects a peer for StallAfter, doubled for each recent suspicion.
func (e *Endpoint) suspectForStall(p *peer) {
	p.stall.suspectedUntil = e.now.Mono + e.cfg.StallAfter<<p.stall.suspicions
	p.stall.suspicions, p.stall.suspicionAt = min(p.stall.suspicions+1, maxStallDoublings), e.now.Mono
	p.stall.progressAt, p.stall.missingSince = p.stall.suspectedUntil, p.stall.suspectedUntil
	e.suspectsDueAt = e.now.Mono
}

// maxFaults bounds the number of faults queued for Take.
const maxFaults = 64

// blame records a protocol violation and suspects the offending member. It does nothing if err is
// nil.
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
