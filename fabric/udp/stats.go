package udp

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// Stats implements [fabric.StatsReporter]. It appends one entry for each connected peer. The
// counters include earlier sessions with the peer.
func (p *Port) Stats(dst []fabric.LinkStats) []fabric.LinkStats {
	for _, pe := range p.peers.Load().list {
		pe.mu.Lock()
		s := pe.past
		if pe.link != nil {
			pe.link.snapshot(&s)
		}
		pe.mu.Unlock()
		dst = append(dst, s)
	}
	return dst
}

// countRefused counts a dropped datagram for the link. A closed gate does not count, because the two ends
// of a new session open their gates at different times.
func (l *link) countRefused(v verdict) {
	if v != gateClosed {
		l.stats.Refused++
	}
}

// countDrop counts a dropped datagram for the port, and also for pe if pe is not nil.
func (p *Port) countDrop(v verdict, pe *peer) {
	p.refusals[v].Add(1)
	if pe != nil {
		pe.mu.Lock()
		if pe.link != nil {
			pe.link.stats.Refused++
		}
		pe.mu.Unlock()
	}
}

// LastHeard implements [fabric.ContactReporter].
func (p *Port) LastHeard(id fabric.MemberID) time.Time {
	return p.linkTime(id, func(l *link) int64 { return l.lastReceivedAt })
}

// LastAck implements [fabric.ContactReporter].
func (p *Port) LastAck(id fabric.MemberID) time.Time {
	return p.linkTime(id, func(l *link) int64 { return l.lastAckAt })
}

// AckPendingSince implements [fabric.ContactReporter].
func (p *Port) AckPendingSince(id fabric.MemberID) time.Time {
	return p.linkTime(id, func(l *link) int64 { return l.unackedSince })
}

func (p *Port) linkTime(id fabric.MemberID, at func(*link) int64) time.Time {
	pe := p.peers.Load().byID[id]
	if pe == nil {
		return time.Time{}
	}

	pe.mu.Lock()
	defer pe.mu.Unlock()
	if pe.link == nil || at(pe.link) == 0 {
		return time.Time{}
	}
	return p.start.Add(time.Duration(at(pe.link)))
}

var _ fabric.ContactReporter = (*Port)(nil)
