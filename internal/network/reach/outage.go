package reach

import "time"

// An Outage tracks the latest time during which a peer acknowledged neither datagrams nor the stream, as
// when a link is cut or the peer is paused. Such a silence is no evidence against either fabric.
//
// Datagrams flow again as soon as the link does. TCP doubles its timeout with every retransmission, so the
// stream may stay silent for as long again, and looks just as if the peer's URL were blocked.
//
// An outage is forgotten when the datagram link goes down, which bounds its length. The zero value has seen
// no outage. An Outage is not safe for concurrent use.
type Outage struct {
	began time.Duration // when the datagrams began to wait for an ack
	seen  time.Duration // the latest observation during the outage, or 0 if there is none
	ended time.Duration // the first observation after that, or never
}

// Contact describes the direct links to a peer. Its times come from one monotonic clock, and 0 means never.
type Contact struct {
	// DatagramsUp is true if the datagram link is up, and RTT is its round-trip time.
	DatagramsUp bool
	RTT         time.Duration
	// UnackedSince is the time since which the datagram link has been waiting for an ack.
	UnackedSince time.Duration
	// StreamAcked and StreamHeard are when an ack and when data last arrived on the stream.
	StreamAcked time.Duration
	StreamHeard time.Duration
	// StreamTimeout is how long the stream may be silent.
	StreamTimeout time.Duration
}

// Observe records the state of the links, and reports whether an outage excuses the silence of the stream.
// It must be called several times per Contact.StreamTimeout.
func (o *Outage) Observe(now time.Duration, c Contact) (excused bool) {
	if !c.DatagramsUp {
		*o = Outage{}
		return false
	}

	// Only acks show that both directions work, which TCP needs.
	silence := now - max(c.UnackedSince, c.StreamAcked)
	bothSilent := c.UnackedSince != 0 && silence > ackTimeout+queueFactor*c.RTT

	// Otherwise a series of outages could keep a blocked stream excused.
	streamWorked := c.UnackedSince-c.StreamHeard < c.StreamTimeout

	if bothSilent && streamWorked {
		*o = Outage{began: c.UnackedSince, seen: now, ended: never}
	} else {
		o.ended = min(o.ended, now)
	}

	// Until the stream is heard again, its timeout starts only when TCP must have retransmitted.
	retransmitted := o.seen + (o.seen - o.began)
	return c.StreamHeard < o.seen && now < retransmitted+c.StreamTimeout
}

// LastedUntil reports whether the outage may have lasted until the given time.
func (o *Outage) LastedUntil(at time.Duration) bool { return o.ended >= at }

// StreamBacksOff reports whether the stream, whose last ack arrived at the given time, has yet to recover
// from the outage.
func (o *Outage) StreamBacksOff(acked time.Duration) bool { return acked < o.seen }
