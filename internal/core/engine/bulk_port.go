package engine

import "time"

// bulkBackoff is how long a peer's large messages take its route after the bulk port has lost one of them.
const bulkBackoff = 10 * time.Second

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
	avoidUntil time.Duration
	proposals  int // large ones in flight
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
