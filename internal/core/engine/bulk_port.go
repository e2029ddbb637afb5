package engine

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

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

// portFor returns the port for the message m of the given size to p, or NoCarrier.
func (v *env) portFor(p *peer, m *raftpb.Message, size int) int {
	// A client that has given up a large write may write the key again. That write must not arrive first.
	followsLarge := p.bulk.proposals > 0 && m.GetType() == raftpb.MsgProp
	if size < bulkBytes && !followsLarge {
		return p.reach.RouteFor(size)
	}
	return v.portThatFits(p, v.bulkPort(p), size)
}

// portThatFits returns port, which is the bulk port or the route to p, or another one if the message is too large.
func (v *env) portThatFits(p *peer, port, size int) int {
	if v.isBulk(port) && size <= v.maxFrame {
		return port
	}
	return p.reach.RouteFor(size)
}

func (v *env) isBulk(port int) bool { return v.cfg.BulkPort != 0 && port == v.cfg.BulkPort }

// avoidBulk records that the bulk port has lost a frame for p.
func (v *env) avoidBulk(p *peer) { p.bulk.avoidUntil = v.now + bulkBackoff }
