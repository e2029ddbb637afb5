package onesided

import (
	"github.com/raftdv/dv/fabric"
)

// Stats implements [fabric.StatsReporter]. It returns one entry per connected peer, and the
// counters include earlier sessions. Each ring slot counts as one datagram. The Refused field
// counts protocol violations, each of which ended a session.
func (p *Port) Stats(dst []fabric.LinkStats) []fabric.LinkStats {
	for _, pe := range p.peers.Load().list {
		dst = append(dst, pe.linkStats())
	}
	return dst
}

func (pe *peer) linkStats() fabric.LinkStats {
	pe.mu.Lock()
	defer pe.mu.Unlock()

	// Credit is read lazily, so bring the counters up to date first.
	if pe.sess != nil {
		pe.collect(pe.port.now(), pe.sess)
	}

	// The fastest lane has queued the least, so its RTT is closest to that of the link.
	r := pe.stats.Stats(pe.id)
	for i := range r.Lane {
		if rtt := r.Lane[i].RTT; rtt != 0 && (r.RTT == 0 || rtt < r.RTT) {
			r.RTT = rtt
		}
	}

	if pe.want != nil {
		r.Incarnation = pe.want.PeerIncarnation
	}
	if pe.sess == nil {
		r.DownReason = pe.downReason
	}
	if c := pe.sess; c != nil {
		r.Up = true
		for i := range c.lane {
			l := &c.lane[i]
			to := &r.Lane[i]
			to.Queued = l.entries.Len()
			to.QueuedBytes = l.slots() * c.layout.slot
			to.CreditBytes = l.ring.free() * c.layout.slot
		}
	}
	return r
}
