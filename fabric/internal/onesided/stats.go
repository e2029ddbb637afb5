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
	if pe.sess != nil {
		pe.collect(pe.port.now(), pe.sess)
	}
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
			l, to := &c.lane[i], &r.Lane[i]
			to.Queued, to.QueuedBytes = l.entries.Len(), l.slots()*c.layout.slot
			to.CreditBytes = l.ring.free() * c.layout.slot
		}
	}
	return r
}
