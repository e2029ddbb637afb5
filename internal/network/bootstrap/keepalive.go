package bootstrap

import "time"

const (
	// keepAlivesPerTimeout is the number of keep-alives per control timeout. It leaves time to
	// retransmit a lost keep-alive.
	keepAlivesPerTimeout = 5
	// If the control timeout is relaxedTimeout or more, keep-alives are sent once per relaxedKeepAlive,
	// because wake-ups dominate the CPU cost of an idle member. The interval grows no further, because
	// the peer may have a shorter timeout than this member.
	relaxedKeepAlive = time.Second / 3
	relaxedTimeout   = time.Second
	// redialAfter is how long the direct connection to a peer must be silent before it is redialed,
	// while that peer is reached through a relay. It is one and a half keep-alive intervals. TCP
	// backs off on a broken link, so the old connection would be slow to notice a recovery.
	redialAfter = relaxedKeepAlive * 3 / 2
)

// KeepAlive returns the keep-alive interval of control streams for the given control timeout.
func KeepAlive(timeout time.Duration) time.Duration {
	if timeout >= relaxedTimeout {
		return relaxedKeepAlive
	}
	return timeout / keepAlivesPerTimeout
}

// On a congested link, the control timeout grows to one keep-alive interval plus controlRTTs round
// trips, which allows for a retransmission. The growth is capped at maxControlTimeout, which is
// the default read timeout.
const (
	controlRTTs       = 4
	maxControlTimeout = 5 * time.Second
)

// Timeout returns how long the control stream may be silent before the peer's URL is considered
// dead.
func (p *Peer) Timeout() time.Duration {
	return max(p.l.cfg.ControlTimeout, p.congestedTimeout())
}

// congestedTimeout returns the silence that the round-trip time of the control stream can explain.
func (p *Peer) congestedTimeout() time.Duration {
	slow := KeepAlive(p.l.cfg.ControlTimeout) + controlRTTs*p.l.cfg.Stream.RTT(p.id)
	return min(slow, maxControlTimeout)
}
