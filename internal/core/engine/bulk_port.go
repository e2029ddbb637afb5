package engine

import "time"

// After the bulk port has lost a frame, a peer's large messages take its route until the link is up again, and at
// least for a backoff. The port tests a new connection before it reports the link as up, so the first backoff only
// has to outlast the reports about the old one. But a path may pass that test and then stall again, which delays
// writes each time. The backoff therefore grows with each loss that comes within maxBulkBackoff of its end.
const (
	minBulkBackoff    = 100 * time.Millisecond
	maxBulkBackoff    = 10 * time.Second
	bulkBackoffFactor = 10
)

// distantRTT is the round-trip time from which datagrams with a large buffer are preferred to the bulk port. Linux
// limits TCP's send buffer to 4 MiB by default, which then allows only half of their throughput.
const distantRTT = 150 * time.Millisecond

// A bulkLink is the link to a peer on Config.BulkPort.
//
// That port is a TCP connection of its own. The kernel sizes its buffers, and keeps it flowing while either process
// waits for the CPU, whereas datagrams overflow a small buffer. Nothing else depends on the connection, so the port
// gives it up as soon as it stalls.
type bulkLink struct {
	up         bool
	backoff    time.Duration // the latest one, or 0
	avoidUntil time.Duration // when it ends
	proposals  int           // large ones in flight
}

// lost begins a backoff, unless one is running.
func (l *bulkLink) lost(now time.Duration) {
	if now < l.avoidUntil {
		return
	}

	if now >= l.avoidUntil+maxBulkBackoff {
		l.backoff = 0
	}
	l.backoff = min(max(bulkBackoffFactor*l.backoff, minBulkBackoff), maxBulkBackoff)
	l.avoidUntil = now + l.backoff
}

// forgetLosses ends the backoff, and makes the next one the shortest.
func (l *bulkLink) forgetLosses() {
	l.backoff = 0
	l.avoidUntil = 0
}

// canUseBulk reports whether messages to p may take the bulk port.
func (v *env) canUseBulk(p *peer) bool {
	if !p.hasRoute() || !p.bulk.up || v.now < p.bulk.avoidUntil {
		return false
	}

	// Shared memory and RDMA are faster than TCP, and a relay means that there is no direct link.
	route := &v.cfg.Ports[p.route()]
	return route.Datagrams || route.Stream
}

// prefersBulk reports whether large messages to p should take the bulk port.
func (v *env) prefersBulk(p *peer) bool {
	if !v.canUseBulk(p) {
		return false
	}
	return !v.cfg.Ports[p.route()].LargeBuffer || p.reach.RTT() < distantRTT
}

func (v *env) isBulk(port int) bool { return v.cfg.BulkPort != 0 && port == v.cfg.BulkPort }
