//go:build e2e

package transport

import (
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
)

// The tests in this file wait in real time until a silent control stream times out.

// When a peer's URL stops responding, the transport stops using udp and shared memory with that
// peer even though they still work. Config.TrustFabric lifts this rule if their addresses were
// configured explicitly.
func TestUDPAndShmAreUnusedWhilePeerURLIsDown(t *testing.T) {
	t.Parallel()

	t.Run("udp", func(t *testing.T) { obeysPeerURL(t, Config{}, mesh.FabricUDP, false) })
	t.Run("udp is trusted", func(t *testing.T) {
		obeysPeerURL(t, Config{Network: mesh.Config{TrustFabric: true, ListenUDP: "127.0.0.1:0"}}, mesh.FabricUDP, true)
	})
	t.Run("shm", func(t *testing.T) { obeysPeerURL(t, withShm(t), mesh.FabricShm, false) })
	t.Run("shm is trusted", func(t *testing.T) {
		c := withShm(t)
		c.Network.TrustFabric = true
		obeysPeerURL(t, c, mesh.FabricShm, true)
	})
	t.Run("default udp address is not trusted", func(t *testing.T) {
		c := withShm(t)
		c.Network.TrustFabric, c.Network.Fabrics = true, []string{mesh.FabricUDP, mesh.FabricShm}
		obeysPeerURL(t, c, mesh.FabricUDP, false)
	})
}

func obeysPeerURL(t *testing.T, config Config, name string, trusted bool) {
	config.Network.ControlTimeout = 500 * time.Millisecond
	o := nodeOptions{config: config}
	a, b := newNode(t, 1, o), newNode(t, 2, o)
	hole := newProxy(t, a)
	a.start(t, o)
	t.Cleanup(a.stop)
	b.start(t, o)
	t.Cleanup(b.stop)
	a.tr.AddPeer(b.id, []string{b.url})
	b.tr.AddPeer(a.id, []string{"http://" + hole.addr})
	onRoute(t, name, a, b)
	hole.cut()
	if trusted {
		poll.Until(t, "the control stream is closed", func() bool { return !b.dv.peer(1).links.Dialed() })
		poll.Until(t, "b uses the trusted fabric", func() bool { return b.dv.peer(1).routeName() == name })
		return
	}
	poll.Until(t, "a stops using the fabric", func() bool { return a.dv.peer(2).routeName() != name })
	poll.Until(t, "b stops using the fabric", func() bool { return b.dv.peer(1).routeName() != name })
}

func TestTrustFabricOptionKeepsHTTPRequestsWorkingWhilePeerURLIsDown(t *testing.T) {
	t.Parallel()

	w := linkProxied(t, 2, func(_ int, o *nodeOptions) {
		o.config = Config{Network: mesh.Config{TrustFabric: true, ListenUDP: "127.0.0.1:0", ControlTimeout: time.Second}}
	})
	a, b := w.nodes[0], w.nodes[1]
	onRoute(t, mesh.FabricUDP, a, b)
	w.cut(a, b, true)
	poll.Until(t, "the control stream is closed", func() bool { return !a.dv.peer(b.id).links.Dialed() })
	requestArrives(t, a, b)
}
