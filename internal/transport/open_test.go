package transport

import (
	"net"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/testlog"
	"go.uber.org/zap"
)

// listenAll returns the networks of members 1 to n, which listen on loopback.
func listenAll(t *testing.T, scheme string, n int) []Network {
	t.Helper()
	networks, peers := make([]Network, n), map[uint64]string{}
	for i := range networks {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		peers[uint64(i+1)] = scheme + "://" + l.Addr().String()
		networks[i] = Network{ClusterID: testCluster, Peers: peers, Listener: l, Dir: t.TempDir(), Logger: testlog.New(t, zap.WarnLevel)}
	}
	return networks
}

// openAll opens members 1 to len(networks).
func openAll(t *testing.T, cfg Config, networks []Network) (nodes []*node) {
	t.Helper()
	cfg.skipWarmUp = true
	for i, network := range networks {
		n := &node{id: types.ID(i + 1), raft: newRecorder(), errorC: make(chan error, 1)}
		var err error
		if n.dv, err = Open(uint64(n.id), network, cfg, n.raft, n.errorC); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(n.dv.Stop)
		nodes = append(nodes, n)
	}
	return nodes
}

// deliverOnce sends a heartbeat from a to b and waits until it arrives.
func deliverOnce(t *testing.T, a, b *node) {
	t.Helper()
	a.dv.Send([]*raftpb.Message{beatMsg(a.id, b.id, 5)})
	b.raft.wait(t, "the heartbeat arrives", func() bool {
		return b.raft.has(func(m *raftpb.Message) bool { return m.GetFrom() == uint64(a.id) })
	})
}

func TestOpenUsesUDPByDefault(t *testing.T) {
	nodes := openAll(t, Config{}, listenAll(t, "http", 2))
	onRoute(t, FabricUDP, nodes...)
	deliverOnce(t, nodes[0], nodes[1])
}

// A member that missed the addition of the leader must still hear from it.
func TestOpenedMemberAcceptsUnknownMember(t *testing.T) {
	networks := listenAll(t, "http", 2)
	networks[0].Peers = map[uint64]string{1: networks[0].Peers[1]}
	nodes := openAll(t, Config{}, networks)
	eventually(t, "member 1 adds member 2", func() bool { return nodes[0].dv.peer(2) != nil })
	onRoute(t, FabricUDP, nodes...)
	deliverOnce(t, nodes[1], nodes[0])
	deliverOnce(t, nodes[0], nodes[1])
}
