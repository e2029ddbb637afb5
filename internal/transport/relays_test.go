package transport

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/fabrictest"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// proxiedCluster is a cluster whose links can be cut individually, because each member dials each
// peer through a proxy.
type proxiedCluster struct {
	nodes     []*node
	links     *fabrictest.Proxies
	explained bool
}

func startProxied(t *testing.T, n int, tweak func(i int, o *nodeOptions)) *proxiedCluster {
	t.Helper()
	w := linkProxied(t, n, tweak)
	for _, a := range w.nodes {
		for _, b := range w.nodes {
			if a != b {
				w.onRoute(t, a, b, mesh.FabricStream)
			}
		}
	}
	return w
}

// linkProxied starts a proxiedCluster without waiting for its members to connect.
func linkProxied(t *testing.T, n int, tweak func(i int, o *nodeOptions)) *proxiedCluster {
	t.Helper()
	w := &proxiedCluster{}
	w.links = newProxies(t, func(id fabric.MemberID) net.Addr { return w.nodes[id-1].listener.Addr() })
	var voters []fabric.MemberID
	for i := range n {
		voters = append(voters, fabric.MemberID(i+1))
	}

	options := make([]nodeOptions, n)
	for i := range options {
		options[i].config = Config{
			Network: mesh.Config{Fabrics: []string{mesh.FabricStream}},
			Members: func() Members { return Members{Voters: voters, Epoch: 1} },
		}
		if tweak != nil {
			tweak(i, &options[i])
		}
		w.nodes = append(w.nodes, newNode(t, types.ID(i+1), options[i]))
	}

	for i, n := range w.nodes {
		n.start(t, options[i])
		t.Cleanup(n.stop)
	}

	for _, from := range w.nodes {
		for _, to := range w.nodes {
			if from == to {
				continue
			}
			l := peertest.Listen(t, "127.0.0.1:0")
			w.links.Add(fabric.MemberID(from.id), fabric.MemberID(to.id), l)
			scheme, _, _ := strings.Cut(to.url, ":")
			from.tr.AddPeer(to.id, []string{scheme + "://" + l.Addr().String()})
		}
	}
	return w
}

// onRoute waits until a uses the given route to b.
func (w *proxiedCluster) onRoute(t *testing.T, a, b *node, route string) {
	t.Helper()
	t.Cleanup(func() { w.explain(t) })
	poll.Until(t, fmt.Sprintf("member %s reaches %s over %s", a.id, b.id, route), func() bool {
		for _, p := range a.dv.State().Peers {
			if p.Member == b.member() {
				relayed := route == mesh.FabricRelay
				return p.Route == route && p.Direct == !relayed && (relayed || p.Authenticated)
			}
		}
		return false
	})
}

// explain logs the members' routes once if the test has failed.
func (w *proxiedCluster) explain(t *testing.T) {
	if !t.Failed() || w.explained {
		return
	}
	w.explained = true

	for _, n := range w.nodes {
		s := n.dv.State()
		t.Logf("member %s: %+v", n.id, s.Order)
		for _, p := range s.Peers {
			candidates := n.dv.driver.reach(n.dv.peer(types.ID(p.Member))).Relays
			t.Logf("member %s: peer %s over %s, direct %v, relay %s, candidates %v, %s",
				n.id, p.Member, p.Route, p.Direct, p.Relay, candidates, p.RelayError)
		}
	}
}

// cut cuts or restores the direct link between two members.
func (w *proxiedCluster) cut(a, b *node, cut bool) {
	for _, d := range [][2]fabric.MemberID{{a.member(), b.member()}, {b.member(), a.member()}} {
		if cut {
			w.links.Cut(d[0], d[1])
		} else {
			w.links.Restore(d[0], d[1])
		}
	}
}

var lastIndex uint64 = 100

// reaches sends a message from a to b repeatedly until it arrives.
func reaches(t *testing.T, a, b *node) {
	t.Helper()
	lastIndex++
	index := lastIndex
	poll.Until(t, fmt.Sprintf("a message from %s reaches %s", a.id, b.id), func() bool {
		m := appendMsg(a.id, b.id, index, "x")
		m.Term = new(termLedBy(a.id, 0))
		a.tr.Send([]*raftpb.Message{m})

		b.raft.mu.Lock()
		defer b.raft.mu.Unlock()
		return b.raft.has(func(m *raftpb.Message) bool {
			return m.GetFrom() == uint64(a.id) && m.GetIndex() == index-1
		})
	})
}

// relayOf returns the member that relays between a and b, or zero if there is none.
func relayOf(a, b *node) fabric.MemberID {
	for _, p := range a.dv.State().Peers {
		if p.Member == b.member() {
			return p.Relay
		}
	}
	return 0
}

// Two members whose link is cut communicate through a third, and directly again once the link is
// restored.
func TestCutLinkIsBypassedByRelay(t *testing.T) {
	for _, secure := range []bool{false, true} {
		peertest.RunVirtual(t, fmt.Sprintf("tls=%v", secure), func(t *testing.T) { testRelayBypassesCut(t, secure) })
	}
}

func testRelayBypassesCut(t *testing.T, secure bool) {
	w := startProxied(t, 3, func(_ int, o *nodeOptions) {
		if secure {
			o.tls = testTLS(t)
		}
	})
	a, b, c := w.nodes[0], w.nodes[1], w.nodes[2]
	w.cut(a, b, true)
	w.onRoute(t, a, b, mesh.FabricRelay)
	w.onRoute(t, b, a, mesh.FabricRelay)
	reaches(t, a, b)
	reaches(t, b, a)
	poll.Until(t, "both members name the third as their relay", func() bool {
		return relayOf(a, b) == c.member() && relayOf(b, a) == c.member()
	})
	poll.Until(t, "each direction has a relayed connection", func() bool { return c.dv.links.RelayStats().Open >= 2 })
	w.cut(a, b, false)
	w.onRoute(t, a, b, mesh.FabricStream)
	w.onRoute(t, b, a, mesh.FabricStream)
	reaches(t, a, b)
	poll.Until(t, "the relayed connections are closed", func() bool {
		return c.dv.links.RelayStats().Open == 0
	})
}

// etcd permits a member change if enough peers have been active for five seconds. A relayed peer must not
// count, as with rafthttp, or the removal of its relay would cost the quorum.
func TestRelayedPeerRespondsButIsNotActive(t *testing.T) {
	peertest.RunVirtual(t, "cut", func(t *testing.T) {
		w := startProxied(t, 3, nil)
		a, b := w.nodes[0], w.nodes[1]
		isActive := func() bool { return !a.dv.ActiveSince(b.id).IsZero() }
		poll.Until(t, "b is active", isActive)

		w.cut(a, b, true)
		w.onRoute(t, a, b, mesh.FabricRelay)
		poll.Until(t, "b is inactive", func() bool { return !isActive() })

		for range 20 {
			time.Sleep(time.Second)
			if isActive() {
				t.Fatal("b became active through the relay")
			}
		}
		if got := a.dv.ActivePeers(); got != 1 {
			t.Errorf("ActivePeers = %d, want 1", got)
		}
		if a.dv.RespondingSince(b.id).IsZero() {
			t.Error("RespondingSince is zero, although the relay works")
		}
		if !a.dv.DependsOnRelay(b.id) {
			t.Error("DependsOnRelay = false while the link is cut")
		}

		restored := time.Now()
		w.cut(a, b, false)
		poll.Until(t, "b is active again", isActive)
		if a.dv.DependsOnRelay(b.id) {
			t.Error("DependsOnRelay = true after the link has recovered")
		}
		if since := a.dv.ActiveSince(b.id); since.Before(restored) {
			t.Errorf("ActiveSince = %v, which is before the link was restored at %v", since, restored)
		}
	})
}

// A relay is re-established after a member removes all peers and adds them again.
func TestRelayResumesAfterPeersAreReadded(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		w := startProxied(t, 3, nil)
		a, b := w.nodes[0], w.nodes[1]
		w.cut(a, b, true)
		w.onRoute(t, a, b, mesh.FabricRelay)
		w.onRoute(t, b, a, mesh.FabricRelay)
		urls := map[types.ID][]string{}
		for _, p := range a.dv.peers.all() {
			urls[p.id] = p.links.URLs()
		}
		for _, p := range a.dv.peers.all() {
			a.tr.RemovePeer(p.id)
		}
		for id, us := range urls {
			a.tr.AddPeer(id, us)
		}
		poll.Until(t, "a detects that it has no direct link to b", func() bool {
			return a.dv.driver.reach(a.dv.peer(b.id)).NeedsRelay
		})
		w.onRoute(t, a, b, mesh.FabricRelay)
		w.onRoute(t, b, a, mesh.FabricRelay)
		reaches(t, a, b)
		reaches(t, b, a)
	})
}

// TCP backs off on a broken link, so a new connection notices a recovery sooner than the old one.
func TestSilentControlStreamIsReplacedBeforeItTimesOut(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		w := startProxied(t, 3, nil)
		a, b := w.nodes[0], w.nodes[1]
		w.cut(a, b, true)
		w.onRoute(t, a, b, mesh.FabricRelay)

		// Only the connections that are dialed from now on work.
		w.links.Blackhole(fabric.MemberID(b.id))
		w.cut(a, b, false)
		began := time.Now()
		w.onRoute(t, a, b, mesh.FabricStream)
		if took, limit := time.Since(began), a.dv.readTimeout()/2; took > limit {
			t.Errorf("the direct route returned after %v, want at most %v", took, limit)
		}
	})
}

// No connection can be established while DNS is down, or after the certificates have expired.
func TestConnectionsSurviveShortCutIfNoNewOnesArePossible(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		w := startProxied(t, 3, nil)
		a, b := w.nodes[0], w.nodes[1]
		for _, n := range w.nodes {
			n.listener.Close()
		}

		w.cut(a, b, true)
		time.Sleep(2 * time.Second)
		w.cut(a, b, false)

		w.onRoute(t, a, b, mesh.FabricStream)
		w.onRoute(t, b, a, mesh.FabricStream)
		reaches(t, a, b)
		reaches(t, b, a)
	})
}

// A link that works in only one direction is treated as down.
func TestOneWayLinkUsesRelay(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		w := startProxied(t, 3, nil)
		a, b := w.nodes[0], w.nodes[1]
		w.links.Cut(fabric.MemberID(a.id), fabric.MemberID(b.id))
		w.onRoute(t, a, b, mesh.FabricRelay)
		w.onRoute(t, b, a, mesh.FabricRelay)
		reaches(t, a, b)
		reaches(t, b, a)
	})
}

// The ends of a chain of four members reach each other through the two in the middle.
func TestRelayCrossesSeveralHops(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		w := startProxied(t, 4, nil)
		for _, cut := range [][2]int{{0, 2}, {0, 3}, {1, 3}} {
			w.cut(w.nodes[cut[0]], w.nodes[cut[1]], true)
		}
		for i, a := range w.nodes {
			for j, b := range w.nodes {
				if i == j {
					continue
				}
				route := mesh.FabricRelay
				if i-j == 1 || j-i == 1 {
					route = mesh.FabricStream
				}
				w.onRoute(t, a, b, route)
				reaches(t, a, b)
			}
		}
	})
}

// When the relaying member becomes unreachable, another member takes over.
func TestAnotherMemberTakesOverRelay(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		w := startProxied(t, 4, nil)
		a, b, c, d := w.nodes[0], w.nodes[1], w.nodes[2], w.nodes[3]
		w.cut(a, b, true)
		w.onRoute(t, a, b, mesh.FabricRelay)
		reaches(t, a, b)
		via := c
		if d.dv.links.RelayStats().Open > c.dv.links.RelayStats().Open {
			via = d
		}
		for _, n := range w.nodes {
			if n != via {
				w.cut(via, n, true)
			}
		}
		other := c
		if via == c {
			other = d
		}
		poll.Until(t, "the other member relays", func() bool {
			return relayOf(a, b) == other.member() && a.dv.peer(b.id).routeName() == mesh.FabricRelay
		})
		reaches(t, a, b)
		reaches(t, b, a)
	})
}

// A member with relays disabled does not relay. This is also the negative control for the other
// relay tests, because it shows that their links are really cut.
func TestMemberWithRelaysDisabledDoesNotRelay(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		w := startProxied(t, 3, func(i int, o *nodeOptions) { o.config.Network.DisableRelays = i == 2 })
		a, b, c := w.nodes[0], w.nodes[1], w.nodes[2]
		w.cut(a, b, true)
		poll.Until(t, "the state reports that the relay was refused", func() bool {
			for _, p := range a.dv.State().Peers {
				if p.Member == b.member() {
					return !p.Direct && strings.Contains(p.RelayError, "relays disabled")
				}
			}
			return false
		})
		if n := c.dv.links.RelayStats().Made; n != 0 {
			t.Errorf("the member relayed %d connections, want 0", n)
		}
		lastIndex++
		a.tr.Send([]*raftpb.Message{appendMsg(a.id, b.id, lastIndex, "x")})
		w.cut(a, b, false)
		w.onRoute(t, a, b, mesh.FabricStream)
	})
}

// A member does not relay for a peer that it has cut off with CutPeer.
func TestCutPeerClosesRelayedConnections(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		w := startProxied(t, 3, nil)
		a, b, c := w.nodes[0], w.nodes[1], w.nodes[2]
		w.cut(a, b, true)
		w.onRoute(t, a, b, mesh.FabricRelay)
		c.dv.CutPeer(b.id)
		poll.Until(t, "the relayed connections are closed", func() bool { return c.dv.links.RelayStats().Open == 0 })
		c.dv.MendPeer(b.id)
		w.onRoute(t, a, b, mesh.FabricRelay)
		reaches(t, a, b)
	})
}

// A restored direct link is used again even if the relayed path is slightly faster, as can happen
// between distant hosts. The control case has no delay.
func TestDirectLinkIsPreferredToFasterRelay(t *testing.T) {
	for _, delay := range []time.Duration{0, 4 * time.Millisecond} {
		peertest.RunVirtual(t, fmt.Sprint(delay), func(t *testing.T) {
			w := startProxied(t, 3, nil)
			a, b := w.nodes[0], w.nodes[1]
			w.links.Delay(fabric.MemberID(a.id), fabric.MemberID(b.id), delay)
			w.links.Delay(fabric.MemberID(b.id), fabric.MemberID(a.id), delay)
			w.onRoute(t, a, b, mesh.FabricStream) // The added latency alone must not make the members switch to a relay.
			w.cut(a, b, true)
			w.onRoute(t, a, b, mesh.FabricRelay)
			w.onRoute(t, b, a, mesh.FabricRelay)
			w.cut(a, b, false)
			w.onRoute(t, a, b, mesh.FabricStream)
			w.onRoute(t, b, a, mesh.FabricStream)
		})
	}
}

// Member b needs the relay, but a has not yet concluded that the direct link is down, because b's
// incarnation is new to it and acks still arrive. Member a must keep the relay open, because b will
// not request it again.
func TestRelayStaysOpenWhilePeerNeedsIt(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		w := startProxied(t, 3, nil)
		a, b := w.nodes[0], w.nodes[1]
		const relayKept = 2 * time.Second // measured from the relay request

		// Until b has heard a row of a, it would wait for reach.StartupRelayDelay before it asks for a relay.
		time.Sleep(300 * time.Millisecond)

		incarnation := b.dv.incarnation + 1
		a.dv.control(b.id).setProcess(network.Process{Incarnation: incarnation, Newest: incarnation, Features: allFeatures})
		w.cut(a, b, true)
		w.onRoute(t, b, a, mesh.FabricRelay)
		for asked := time.Now(); ; time.Sleep(10 * time.Millisecond) {
			a.dv.driver.input(func(m *engine.Engine, now endpoint.Instant) {
				m.Observe(now, []reach.Activity{{Peer: fabric.MemberID(b.id), Acked: now.Mono}})
			})
			if route := b.dv.peer(a.id).routeName(); route != mesh.FabricRelay {
				t.Fatalf("route from b to a = %s although their link is cut, want relay", route)
			}
			if a.dv.driver.reach(a.dv.peer(b.id)).NeedsRelay {
				if took := time.Since(asked); took < relayKept {
					t.Errorf("inconclusive: a detected the cut itself after only %v", took)
				}
				break
			}
		}
		w.cut(a, b, false)
		w.onRoute(t, a, b, mesh.FabricStream)
		w.onRoute(t, b, a, mesh.FabricStream)
	})
}

// Members that share no fabric use rafthttp, not a relay, as long as their link works. With
// RequireFabric, a relay is their only option.
func TestPeersWithoutCommonFabricPreferRafthttpToRelay(t *testing.T) {
	for _, require := range []bool{false, true} {
		t.Run(fmt.Sprintf("require=%v", require), func(t *testing.T) {
			var nodes []*node
			for i, fabrics := range [][]string{{mesh.FabricStream}, {mesh.FabricUDP}, {mesh.FabricUDP, mesh.FabricStream}} {
				o := nodeOptions{config: Config{
					Network: mesh.Config{Fabrics: fabrics}, RequireFabric: require,
					Members: func() Members { return Members{Voters: []fabric.MemberID{1, 2, 3}, Epoch: 1} },
				}}
				n := newNode(t, types.ID(i+1), o)
				n.start(t, o)
				t.Cleanup(n.stop)
				nodes = append(nodes, n)
			}
			introduce(nodes)
			a, b, c := nodes[0], nodes[1], nodes[2]
			poll.Until(t, "the third member is connected to both others", func() bool {
				return c.dv.peer(a.id).route.Load() >= 0 && c.dv.peer(b.id).route.Load() >= 0 &&
					a.dv.peer(c.id).route.Load() >= 0 && b.dv.peer(c.id).route.Load() >= 0
			})
			if require {
				poll.Until(t, "both members use a relay", func() bool {
					return a.dv.peer(b.id).routeName() == mesh.FabricRelay && b.dv.peer(a.id).routeName() == mesh.FabricRelay
				})
				return
			}
			poll.Until(t, "the members have a direct link", func() bool {
				return a.dv.driver.linkedWith(2) && b.dv.driver.linkedWith(1)
			})
			// On a busy machine, the link can take longer to come up than the members wait for it.
			poll.Until(t, "a relay chosen before the link was up is released", func() bool {
				return a.dv.peer(b.id).routeName() != mesh.FabricRelay && b.dv.peer(a.id).routeName() != mesh.FabricRelay
			})
		})
	}

	// Only virtual time can show that the members stay off the relay, because a stall looks like a cut.
	peertest.RunVirtual(t, "no relay is chosen later", func(t *testing.T) {
		w := linkProxied(t, 3, func(i int, o *nodeOptions) {
			if i == 1 {
				o.config.Network.Fabrics = []string{mesh.FabricUDP}
			}
		})
		a, b := w.nodes[0], w.nodes[1]
		relayed := func() bool {
			return a.dv.peer(b.id).routeName() == mesh.FabricRelay || b.dv.peer(a.id).routeName() == mesh.FabricRelay
		}

		// If a member dials before its peer has added it, the two may use a relay at first.
		time.Sleep(200 * time.Millisecond) // two dials
		poll.Until(t, "the members use their direct link", func() bool {
			return a.dv.driver.linkedWith(2) && b.dv.driver.linkedWith(1) && !relayed()
		})
		if poll.Within(2*(reach.StartupRelayDelay+settleTime), relayed) {
			t.Fatal("a member uses a relay although no link is cut")
		}

		// Negative control: a relay was available.
		w.cut(a, b, true)
		poll.Until(t, "a member uses a relay", relayed)
	})
}

// Members that share no fabric use a relay while their link is cut, and return to rafthttp once it
// is restored.
func TestPeersWithoutCommonFabricReturnFromRelayToRafthttp(t *testing.T) {
	t.Parallel()

	w := linkProxied(t, 3, func(i int, o *nodeOptions) {
		o.config.Network.Fabrics = [][]string{{mesh.FabricStream}, {mesh.FabricUDP}, {mesh.FabricUDP, mesh.FabricStream}}[i]
	})
	a, b := w.nodes[0], w.nodes[1]
	relayed := func(want bool) func() bool {
		return func() bool {
			return (a.dv.peer(b.id).routeName() == mesh.FabricRelay) == want && (b.dv.peer(a.id).routeName() == mesh.FabricRelay) == want
		}
	}
	poll.Until(t, "the members have a direct link", func() bool {
		return a.dv.driver.linkedWith(2) && b.dv.driver.linkedWith(1)
	})
	w.cut(a, b, true)
	poll.Until(t, "both members use a relay", relayed(true))
	w.cut(a, b, false)
	poll.Until(t, "neither member uses a relay", relayed(false))
}
