package udp

import (
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// dropWholeBatches makes n drop each batch that does not fit into the queue of bottleneck, as a
// queueing discipline of the sending machine does.
func dropWholeBatches(n *simNode, bottleneck *simPath) {
	fits := true
	n.tap = func(datagram []byte) bool {
		startsBatch := &datagram[0] == &n.buf.buf[0]
		if startsBatch {
			fits = bottleneck.queued+n.buf.n <= bottleneck.f.queue
		}
		return fits
	}
}

// A leader saturates its interface of 20 Mbit/s with traffic to two followers. The router tries
// another fabric if one datagram in 16 is retransmitted, so the links must stay well below that.
func TestSaturatedInterfaceDoesNotLookLossy(t *testing.T) {
	const maxRetransmitted = 1.0 / 32

	s := newSim(1, t.Errorf)
	bottleneck := &simPath{s: s, f: simFaults{rate: 2.5e6, queue: 48 << 10}}
	path := simFaults{delay: 20 * time.Microsecond, jitter: time.Microsecond}

	var senders []*simNode
	for range 2 {
		sender, _ := simPair(s, path, func(c *linkConfig) {
			c.windows = [fabric.Lanes]int{1 << 20, 1 << 20, 1 << 20}
			c.maxDatagram = 1472
		})
		sender.out.shared = bottleneck
		dropWholeBatches(sender, bottleneck)
		senders = append(senders, sender)
	}

	s.run(100 * ms)
	for _, sender := range senders {
		flood(sender, farFuture)
	}
	s.run(5000 * ms)

	for i, sender := range senders {
		stats := &sender.l.stats
		share := float64(stats.Retransmissions) / float64(stats.DatagramsSent)
		if share > maxRetransmitted {
			t.Errorf("link %d retransmitted %.1f%% of its datagrams, want at most %.1f%%",
				i, 100*share, 100*maxRetransmitted)
		}
	}
}
