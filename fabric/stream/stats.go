package stream

import (
	"cmp"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// Stats implements [fabric.StatsReporter]. The appended entries are sorted by peer ID.
func (p *Port) Stats(dst []fabric.LinkStats) []fabric.LinkStats {
	first := len(dst)
	for _, q := range *p.peers.Load() {
		dst = append(dst, q.linkStats())
	}
	slices.SortFunc(dst[first:], func(a, b fabric.LinkStats) int { return cmp.Compare(a.Peer, b.Peer) })
	return dst
}

func (q *peer) linkStats() fabric.LinkStats {
	r := q.stats.Stats(q.id)

	q.mu.Lock()
	defer q.mu.Unlock()
	r.Incarnation = q.incarnation

	// A connection's frames are added to q.sent only when it closes.
	for l := range r.Lane {
		r.Lane[l].Sent = q.sent[l]
	}
	if c := q.send.Load(); c != nil {
		r.Up = !c.onTrial.Load()
		c.addTo(&r)
		c.lossRate.sample(&q.packets)
	}

	// The receiving connection carries acknowledgements to the peer, over the same path.
	if q.recv != nil {
		q.recv.lossRate.sample(&q.packets)
	}
	r.PacketsResolved = q.packets.resolved
	r.PacketsLost = q.packets.lost
	return r
}

// addTo adds the connection's sent counts and queue statistics to r.
func (c *sendConn) addTo(r *fabric.LinkStats) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range c.lanes {
		l := &c.lanes[i]
		to := &r.Lane[i]
		to.Sent += l.next - l.first
		to.Queued = l.entries.Len()
		to.QueuedBytes = l.weight
		to.CreditBytes = max(0, l.bound.Bytes-l.weight)
		if l.entries.Len() >= l.bound.Frames {
			to.CreditBytes = 0
		}
	}
}
