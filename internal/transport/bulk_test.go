package transport

import (
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/network"
)

// A blackHole is a connection over a path that drops large packets. Nothing arrives after the first large write.
type blackHole struct {
	opaqueConn
	stalled atomic.Bool
}

// opaqueConn hides a socket from the port, because its kernel knows nothing of the drops that a test simulates.
type opaqueConn = net.Conn

func (c *blackHole) Write(b []byte) (int, error) {
	if len(b) > 8<<10 {
		c.stalled.Store(true)
	}
	if c.stalled.Load() {
		return len(b), nil
	}
	return c.opaqueConn.Write(b)
}

// linkOn returns the statistics of a fabric's link to the only peer.
func linkOn(f *network.Fabric) fabric.LinkStats {
	for _, l := range f.Port.(fabric.StatsReporter).Stats(nil) {
		return l
	}
	return fabric.LinkStats{}
}

func TestLargeMessagesTakeTheBulkConnectionUnlessItStalls(t *testing.T) {
	large := strings.Repeat("x", 100<<10)
	for name, message := range map[string]func(a, b *node) *raftpb.Message{
		"append":   func(a, b *node) *raftpb.Message { return appendMsg(a.id, b.id, 1, large) },
		"proposal": func(a, b *node) *raftpb.Message { return proposalMsg(a, b, large) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			// A member sends on the connections that it has accepted.
			stalls := nodeOptions{accepted: func(c net.Conn) net.Conn { return &blackHole{opaqueConn: c} }}
			nodes := startNodes(t, stalls, nodeOptions{})
			onRoute(t, mesh.FabricUDP, nodes...)
			a, b := nodes[0], nodes[1]
			bulk := a.dv.links.Bulk()
			poll.Until(t, "the bulk connection is open", func() bool { return linkOn(bulk).Up })

			// On a busy machine, the engine may learn of the connection only after the first message.
			for index := uint64(1); linkOn(bulk).Lane[fabric.LaneAppend].Lost == 0; index++ {
				m := message(a, b)
				m.Entries[0].Index = new(index)
				if m.Index != nil {
					m.Index = new(index - 1)
				}
				a.tr.Send([]*raftpb.Message{m})
				arrives(t, a, b, m)
				if index == 100 {
					t.Fatal("no message takes the bulk connection")
				}
			}

			if sent := linkOn(a.dv.ports.stream()).Lane[fabric.LaneAppend].Sent; sent > 0 {
				t.Errorf("the control stream has carried %d large messages", sent)
			}
			a.raft.mu.Lock()
			defer a.raft.mu.Unlock()
			if n := a.raft.unreachable[uint64(b.id)]; n > 0 {
				t.Errorf("the peer was reported as unreachable %d times", n)
			}
		})
	}
}

// A stallOnce is like a blackHole, but only for the first of the connections that share happened.
type stallOnce struct {
	blackHole
	happened *atomic.Bool
}

func (c *stallOnce) Write(b []byte) (int, error) {
	if c.stalled.Load() || (len(b) > 8<<10 && !c.happened.Swap(true)) {
		return c.blackHole.Write(b)
	}
	return c.opaqueConn.Write(b)
}

func TestLargeMessagesReturnToTheBulkConnectionAfterAStall(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		var happened atomic.Bool
		stalls := nodeOptions{accepted: func(c net.Conn) net.Conn {
			return &stallOnce{blackHole: blackHole{opaqueConn: c}, happened: &happened}
		}}
		nodes := startNodes(t, stalls, nodeOptions{})
		onRoute(t, mesh.FabricStream, nodes...)
		a, b := nodes[0], nodes[1]
		time.Sleep(time.Second)

		const messages = 10
		for i := range uint64(messages) {
			m := appendMsg(a.id, b.id, i+1, strings.Repeat("x", 1<<20))
			a.tr.Send([]*raftpb.Message{m})
			arrives(t, a, b, m)
			time.Sleep(200 * time.Millisecond)
		}
		if got := linkOn(a.dv.links.Bulk()).Lane[fabric.LaneAppend]; got.Lost != 1 || got.Acked != messages-1 {
			t.Errorf("the bulk connections have lost %d messages and carried %d, want 1 and %d",
				got.Lost, got.Acked, messages-1)
		}
	})
}

func TestMemberWithoutTheStreamFabricHasNoBulkConnection(t *testing.T) {
	t.Parallel()

	if n := startNodes(t, nodeOptions{config: onlyFabric(t, mesh.FabricUDP)})[0]; n.dv.links.Bulk() != nil {
		t.Error("the member has a bulk fabric")
	}
}
