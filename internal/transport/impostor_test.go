package transport

import (
	"fmt"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/fabric/udp"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

// An unauthenticated dialer that uses the ID of a stopped member must not lock that member out when
// it returns. A clone of its machine that was started by mistake would be such a dialer.
func TestImpostorDoesNotLockOutMember(t *testing.T) {
	t.Parallel()

	t.Run("higher", func(t *testing.T) { testImpostorLockout(t, 1, 2) })
	t.Run("lower", func(t *testing.T) { testImpostorLockout(t, 2, 1) })
}

// impostor dials a using b's ID and an incarnation higher than any of b's.
func impostor(t *testing.T, a, b *node) net.Conn {
	t.Helper()
	resp, conn := dialRaw(t, a, b.id, nil, func(hello map[string]any) {
		hello["incarnation"] = time.Now().Add(time.Hour).UnixMicro()
		hello["token"] = make([]byte, 32)
		hello["fabrics"] = map[string]map[string]any{mesh.FabricUDP: {"addr": "127.0.0.1:1", "wire": udp.WireVersion}}
	})
	if resp.StatusCode != http.StatusSwitchingProtocols {
		t.Fatalf("the impostor's dial returned %s, want 101", resp.Status)
	}
	return conn
}

// dialDuringOutage breaks the connections between a and b until a has accepted a dial in the name of a newer
// process of b. A connection in either direction would keep that dial out.
func dialDuringOutage(t *testing.T, a, b *node, header http.Header) {
	t.Helper()
	poll.Until(t, "the impostor's dial is accepted", func() bool {
		a.conns.cut()
		b.conns.cut()

		resp, conn := dialRaw(t, a, b.id, header, asNewer(b))
		conn.Close()
		return resp.StatusCode == http.StatusSwitchingProtocols
	})
}

func testImpostorLockout(t *testing.T, self, member types.ID) {
	a, b := newNode(t, self, nodeOptions{}), newNode(t, member, nodeOptions{})
	a.start(t, nodeOptions{})
	t.Cleanup(a.stop)
	a.tr.AddPeer(b.id, []string{b.url})
	conn := impostor(t, a, b)
	conn.Close()
	b.start(t, nodeOptions{})
	t.Cleanup(b.stop)
	b.tr.AddPeer(a.id, []string{a.url})
	poll.Until(t, "both members use udp", func() bool {
		return a.dv.peer(b.id).routeName() == mesh.FabricUDP && b.dv.peer(a.id).routeName() == mesh.FabricUDP
	})
}

// A clone that started after the real member may win the race to reconnect. Once the clone is
// stopped, the real member must be accepted again.
func TestStoppedCloneDoesNotLockOutMember(t *testing.T) {
	t.Parallel()

	for _, require := range []bool{false, true} {
		t.Run(fmt.Sprintf("require=%v", require), func(t *testing.T) {
			o := nodeOptions{config: Config{RequireFabric: require, Elections: ElectionsOn, Members: func() Members {
				return Members{Voters: []fabric.MemberID{1, 2}, Epoch: 1}
			}}}
			nodes := startNodes(t, o, o)
			a, b := nodes[0], nodes[1]
			onRoute(t, mesh.FabricUDP, nodes...)
			poll.Until(t, "b's stream is authenticated", func() bool { return authenticated(a, b) })
			dialDuringOutage(t, a, b, nil)
			onRoute(t, mesh.FabricUDP, nodes...)
			poll.Until(t, "b's stream is authenticated again", func() bool { return authenticated(a, b) })
			exchange(t, nodes)
		})
	}
}

// An authentication token sent by an impostor must not lock the real member out after the peer is
// removed and added again, as etcd does when it applies a snapshot.
func TestImpostorDoesNotLockOutReaddedPeer(t *testing.T) {
	t.Parallel()

	a, b := newNode(t, 1, nodeOptions{}), newNode(t, 2, nodeOptions{})
	a.start(t, nodeOptions{})
	t.Cleanup(a.stop)
	a.tr.AddPeer(b.id, []string{b.url})
	conn := impostor(t, a, b)
	poll.Until(t, "a has the impostor's token", func() bool { return a.dv.peer(b.id).links.Proof("") != nil })
	conn.Close()
	a.tr.RemovePeer(b.id)
	a.tr.AddPeer(b.id, []string{b.url})
	b.start(t, nodeOptions{})
	t.Cleanup(b.stop)
	b.tr.AddPeer(a.id, []string{a.url})
	poll.Until(t, "both members use udp", func() bool {
		return a.dv.peer(b.id).routeName() == mesh.FabricUDP && b.dv.peer(a.id).routeName() == mesh.FabricUDP
	})
}

// An impostor that dials through a relay must not keep the real member from being reached through
// relays.
func TestImpostorDoesNotBlockRelays(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		w := startProxied(t, 3, nil)
		a, b, c := w.nodes[0], w.nodes[1], w.nodes[2]
		dialDuringOutage(t, a, b, http.Header{"X-Dv-Relayed": {c.id.String()}})
		poll.Until(t, "b's stream is authenticated again", func() bool { return authenticated(a, b) })
		w.cut(a, b, true)
		poll.Until(t, "a reaches b through a relay", func() bool {
			return a.dv.peer(b.id).routeName() == mesh.FabricRelay && b.dv.peer(a.id).routeName() == mesh.FabricRelay
		})
	})
}

// CutPeer must stay in effect when the transport discards the state that an impostor left for that
// peer.
func TestCutPeerStaysInEffectAfterImpostorIsDiscarded(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		w := startProxied(t, 3, nil)
		a, b := w.nodes[0], w.nodes[1]
		a.dv.CutPeer(b.id)
		received := func() (n uint64) {
			for _, r := range b.dv.ports.list {
				for _, l := range r.Port.(fabric.StatsReporter).Stats(nil) {
					if l.Peer == fabric.MemberID(a.id) {
						n += l.RowsReceived
					}
				}
			}
			return n
		}
		const rowInterval = time.Second // of package mesh
		// rows reports whether one of a's rows reaches b within two intervals.
		rows := func() bool {
			before := received()
			return poll.Within(2*rowInterval+rowInterval/2, func() bool { return received() != before })
		}
		// Broadcasts that were already in flight may still arrive.
		poll.Until(t, "b stops receiving a's rows", func() bool { return !rows() })
		p := a.dv.peer(b.id)
		// b dials again at once, and may keep the impostor out or displace it before it is seen.
		poll.Until(t, "a has seen the impostor", func() bool {
			a.conns.cut()
			b.conns.cut()
			synctest.Wait()
			_, conn := dialRaw(t, a, b.id, nil, asNewer(b))
			conn.Close()
			synctest.Wait()
			return p.incarnation() > b.dv.incarnation
		})
		b.conns.cut()
		poll.Until(t, "a has discarded the impostor", func() bool { return p.incarnation() == b.dv.incarnation })
		poll.Until(t, "b has dialed again", func() bool { return a.dv.isUp(p.id, a.dv.ports.stream().Index) })
		if rows() {
			t.Error("b received a row from a despite CutPeer")
		}
	})
}
