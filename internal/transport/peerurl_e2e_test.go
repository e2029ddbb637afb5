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
// peer even though they still work.
func TestUDPAndShmAreUnusedWhilePeerURLIsDown(t *testing.T) {
	t.Parallel()

	t.Run("udp", func(t *testing.T) { obeysPeerURL(t, Config{}, mesh.FabricUDP) })
	t.Run("shm", func(t *testing.T) { obeysPeerURL(t, withShm(t), mesh.FabricShm) })
}

func obeysPeerURL(t *testing.T, config Config, name string) {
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
	poll.Until(t, "a stops using the fabric", func() bool { return a.dv.peer(2).routeName() != name })
	poll.Until(t, "b stops using the fabric", func() bool { return b.dv.peer(1).routeName() != name })
}
