package engine

import (
	"time"

	"github.com/raftdv/dv/internal/network/reach"
)

// bulkBackoff is how long a peer's large messages take its route after the bulk port has lost one of them.
const bulkBackoff = 10 * time.Second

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

// bulkPort returns the port for large messages to p, or NoCarrier.
func (v *env) bulkPort(p *peer) int {
	route := p.route()
	if route == reach.None || !p.bulk.up || v.now < p.bulk.avoidUntil {
		return route
	}

	// Shared memory and RDMA are faster than TCP, and a relay means that there is no direct link.
	if f := &v.cfg.Ports[route]; f.Datagrams || f.Stream {
		return v.cfg.BulkPort
	}
	return route
}

func (v *env) isBulk(port int) bool { return v.cfg.BulkPort != 0 && port == v.cfg.BulkPort }
