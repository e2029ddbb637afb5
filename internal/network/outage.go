package network

import (
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/network/reach"
)

// An outage is a reach.Outage with a lock and a clock.
type outage struct {
	origin time.Time // the zero of the clock

	mu    sync.Mutex
	state reach.Outage
}

// lastedUntil reports whether an outage may have lasted until the given time.
func (o *outage) lastedUntil(at time.Time) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.state.LastedUntil(routerTime(o.origin, at))
}

// streamBacksOff reports whether the stream, whose last ack arrived at the given time, has yet to recover
// from an outage.
func (o *outage) streamBacksOff(acked time.Time) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.state.StreamBacksOff(routerTime(o.origin, acked))
}

// checkOutage looks for an outage that udp shares with the control stream, and reports whether one explains
// the silence of that stream. s is the router's view of the peer.
func (p *Peer) checkOutage(s reach.Status) (excused bool) {
	udp := p.links.udp
	if udp == nil {
		return false
	}

	o := &p.outage
	stream := p.links.stream.stream
	c := reach.Contact{
		DatagramsUp:   s.Up[udp.Index],
		UnackedSince:  routerTime(o.origin, udp.Port.(fabric.ContactReporter).AckPendingSince(p.id)),
		StreamAcked:   routerTime(o.origin, stream.LastAck(p.id)),
		StreamHeard:   routerTime(o.origin, stream.LastKeepAlive(p.id)),
		StreamTimeout: p.control.Timeout(),
	}
	if c.UnackedSince != 0 {
		c.RTT = p.linkStats(udp, c.DatagramsUp).RTT
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	return o.state.Observe(time.Since(o.origin), c)
}
