package endpoint

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// Agreed frames do not wait for their slowest receiver, so a thin link can build up a backlog of a whole window. A
// safe frame waits for all of that backlog, and so does every frame after it, although the receiver keeps making
// progress. As with a cut, the local member judges by its own links: it sends the missing frames itself, and suspects
// their receiver if that does not help.

// A safeLag records how long a peer has lacked frames for which the next delivery, a safe frame, is waiting.
type safeLag struct {
	timestamp fabric.Timestamp // of the safe frame, or zero if none waits for the peer
	since     time.Duration
	resentAt  time.Duration
}

// excuse keeps the time before until from counting against the peer.
func (l *safeLag) excuse(until time.Duration) {
	l.since = max(l.since, until)
	l.resentAt = max(l.resentAt, until)
}

// checkSafe retransmits the frames for which a safe frame waits, and suspects the peers that keep lacking them. If
// late is true, all measurements start again.
func (e *Endpoint) checkSafe(late bool) {
	now := e.now.Mono
	waiting := e.core.waitingSafe()

	for _, p := range e.peers {
		l := &p.stall.safeLag
		if waiting == nil || !e.core.lacksUpTo(p.id, waiting.timestamp) {
			*l = safeLag{}
			continue
		}
		if late || l.timestamp != waiting.timestamp {
			*l = safeLag{timestamp: waiting.timestamp, since: now, resentAt: now}
		}

		// The suspicion is renewed for as long as the wait lasts, because the others may have begun to wait later.
		if now-l.since >= maxLagStalls*e.cfg.StallAfter && !p.stall.suspected(now) {
			e.suspectForStall(p)
		}

		if now-l.resentAt >= e.cfg.StallAfter && e.canResend(p) {
			l.resentAt = now
			for origin := range e.core.streams {
				e.core.resend(p.id, origin, e.core.countLacked(p.id, origin, l.timestamp))
			}
		}
	}
}

// HoldsBack reports whether frames have arrived that wait for space in the event queue. The peers cannot tell that
// from a thin link, so for as long as it lasts, the caller must have them call HeldBackBy at intervals shorter than
// StallAfter.
func (e *Endpoint) HoldsBack() bool { return e.core.holdsBack() }

// HeldBackBy records that HoldsBack is true at a peer. A safe frame then waits for the peer's backlog, provided that
// the peer keeps admitting frames.
func (e *Endpoint) HeldBackBy(now Instant, id fabric.MemberID) {
	e.setNow(now)
	if p := e.peer(id); p != nil {
		p.stall.safeLag.excuse(e.now.Mono)
	}
}

// waitingSafe returns the next frame to deliver if it is a safe frame that waits only for other members, and otherwise
// nil. A view change has its own limits, and with turns the sender expels a member before it has a backlog.
func (c *core) waitingSafe() *message {
	s := c.nextDeliverable(nil)
	if s == nil || c.viewChange.Wedged() || c.settings.Turns {
		return nil
	}

	m := s.next()
	if m.class != fabric.ClassSafe || c.viewChange.Barrier().Before(m.timestamp) {
		return nil
	}
	return m
}

// lacksUpTo reports whether countLacked is positive for any sender.
func (c *core) lacksUpTo(id fabric.MemberID, t fabric.Timestamp) bool {
	for origin := range c.streams {
		if c.countLacked(id, origin, t) > 0 {
			return true
		}
	}
	return false
}

// countLacked returns how many retained frames of the sender with the rank origin a peer may need before its barrier
// reaches t. They include the first one after t, which shows that no earlier one is missing.
func (c *core) countLacked(id fabric.MemberID, origin int, t fabric.Timestamp) (n int) {
	rank, inView := c.memberRank(id)
	if !inView {
		return 0
	}

	for k := range c.streams[origin].messages {
		m := &c.streams[origin].messages[k]
		if c.viewChange.Lacks(rank, origin, m.seq) {
			n++
		}
		if !m.timestamp.Before(t) {
			break
		}
	}
	return n
}
