package bootstrap

import "time"

const (
	// keepAlivesPerTimeout is the number of keep-alives per control timeout. It leaves time to
	// retransmit a lost keep-alive.
	keepAlivesPerTimeout = 5
	// If the control timeout is relaxedTimeout or more, keep-alives are sent at most once per
	// relaxedKeepAlive, because wake-ups dominate the CPU cost of an idle member.
	relaxedKeepAlive = time.Second / 3
	relaxedTimeout   = time.Second
	// maxKeepAlive is the longest keep-alive interval. A connection that is idle for the read timeout,
	// by default 5 s, is closed.
	maxKeepAlive = time.Second
	// redialAfter is how long the direct connection to a peer must be silent before it is redialed,
	// while that peer is reached through a relay. It is one and a half keep-alive intervals. TCP
	// backs off on a broken link, so the old connection would be slow to notice a recovery.
	redialAfter = relaxedKeepAlive * 3 / 2
)

// KeepAlive returns the keep-alive interval of control streams for the given control timeout.
func KeepAlive(timeout time.Duration) time.Duration {
	every := timeout / keepAlivesPerTimeout
	if timeout >= relaxedTimeout {
		every = max(every, relaxedKeepAlive)
	}
	return min(every, maxKeepAlive)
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
	timeout := p.l.cfg.ControlTimeout
	slow := KeepAlive(timeout) + controlRTTs*p.l.cfg.Stream.RTT(p.id)
	return max(timeout, min(slow, maxControlTimeout))
}
