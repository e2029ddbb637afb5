package transport

import (
	"context"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/network/reach"
)

// nowhere is a URL at which nothing responds.
var nowhere = []string{"http://127.0.0.1:1"}

// openWithRemote opens two members, of which member 1 does not know member 2, and waits until they
// are connected.
func openWithRemote(t *testing.T, cfg Config) []*node {
	t.Helper()
	networks := listenAll(t, "http", 2)
	networks[0].Peers = map[fabric.MemberID]string{1: networks[0].Peers[1]}
	nodes := openAll(t, cfg, networks)
	poll.Until(t, "member 1 adds member 2", func() bool { return nodes[0].dv.peer(2) != nil })
	onRoute(t, mesh.FabricStream, nodes...)
	return nodes
}

// A member that missed the addition of the leader must still hear from it.
func TestOpenedMemberAcceptsUnknownMember(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := openWithRemote(t, Config{})
		deliverOnce(t, nodes[1], nodes[0])
		deliverOnce(t, nodes[0], nodes[1])
	})
}

func TestRemotesAreBoundedAndSilentOnesAreDroppedFirst(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		tr := openWithRemote(t, Config{})[0].dv
		responding := tr.peer(2)
		for id := range types.ID(2 * maxRemotes) {
			tr.AddRemote(100+id, nowhere)
		}
		if got := len(tr.peers.all()); got != maxRemotes || tr.peer(2) != responding {
			t.Errorf("the member has %d peers, want %d including the one that responds", got, maxRemotes)
		}
		for id := range types.ID(reach.MaxLinkPeers - 1) {
			tr.AddPeer(200+id, nowhere)
		}
		if got := len(tr.peers.all()); got != reach.MaxLinkPeers {
			t.Errorf("the member has %d peers, want the %d that fit into the link table", got, reach.MaxLinkPeers)
		}
	})
}

func TestOnlySilentRemoteExpires(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		tr := openWithRemote(t, Config{Network: mesh.Config{ControlTimeout: 300 * time.Millisecond}})[0].dv
		responding := tr.peer(2)
		tr.AddRemote(3, nowhere)
		tr.AddPeer(3, nowhere)
		tr.AddRemote(4, nowhere)
		poll.Until(t, "the silent remote is dropped", func() bool { return tr.peer(4) == nil })
		if tr.peer(2) != responding || tr.peer(3) == nil {
			t.Error("the remote that responds, or the one that the program added, was dropped")
		}
		if tr.AddRemote(4, nowhere); tr.peer(4) == nil {
			t.Error("an expired remote cannot return")
		}
	})
}

func TestLongElectionTimeoutDoesNotKeepSilentRemoteLonger(t *testing.T) {
	const documented = 5 * time.Second // See SECURITY.md.

	peertest.Virtual(t, func(t *testing.T) {
		tr := openWithRemote(t, Config{ElectionTimeout: time.Minute})[0].dv
		responding := tr.peer(2)
		tr.AddRemote(3, nowhere)

		time.Sleep(documented - time.Millisecond)
		if tr.peer(3) == nil {
			t.Errorf("the silent remote was dropped before %v", documented)
		}

		time.Sleep(2 * time.Millisecond)
		if tr.peer(3) != nil {
			t.Errorf("the silent remote is still there after %v", documented)
		}

		time.Sleep(time.Minute)
		if tr.peer(2) != responding {
			t.Error("the remote that responds was dropped")
		}
	})
}

func TestUnacceptableMembersDoNotBecomeRemotes(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		tr := openAll(t, Config{}, listenAll(t, "http", 1))[0].dv
		tr.AddPeer(2, nowhere)
		tr.RemovePeer(2)
		tr.AddRemote(2, nowhere)
		tr.AddRemote(3, []string{"not a URL"})
		tr.AddRemote(4, []string{"unix:///run/socket"})
		tr.AddRemote(5, slices.Repeat(nowhere, 2))
		for _, p := range tr.peers.all() {
			t.Errorf("member %s became a peer", p.id)
		}
	})
}

// Whoever claimed the ID first must not receive the log of the member that is added later.
func TestAddedMemberKeepsConnectionsOfRemoteOnlyAtSameURL(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		for _, same := range []bool{true, false} {
			nodes := openWithRemote(t, Config{Audit: true, Members: votersOf(1)})
			tr, urls := nodes[0].dv, nowhere
			audited := func() bool { _, members := tr.audit.Status(); return slices.Contains(members, 2) }
			if audited() {
				t.Error("the audit has recorded the address of a remote")
			}
			remote := tr.peer(2)
			if same {
				urls = remote.links.URLs()
			}
			tr.AddPeer(2, urls)
			if p := tr.peer(2); p.responds() != same || remote.ctx.Err() == nil != same || p.links.Provisional() || !audited() {
				t.Errorf("same URL = %v: connected = %v, remote = %v, audited = %v", same, p.responds(), p.links.Provisional(), audited())
			}
		}
	})
}

func TestRemoteCannotReportRemoval(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		var dials atomic.Int32
		l := peertest.Listen(t, "127.0.0.1:0")
		urls := []string{"http://" + l.Addr().String()}
		gone := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			dials.Add(1)
			w.WriteHeader(http.StatusGone)
		})}
		go gone.Serve(l)
		defer gone.Close()

		n := openAll(t, Config{}, listenAll(t, "http", 1))[0]
		n.dv.AddRemote(2, urls)
		poll.Until(t, "the first response has been handled", func() bool { return dials.Load() > 1 })
		if len(n.errorC) > 0 {
			t.Fatalf("a remote stopped the member: %v", <-n.errorC)
		}
		n.dv.AddPeer(2, urls)
		poll.Until(t, "the same response of a peer stops the member", func() bool { return len(n.errorC) > 0 })
	})
}

// Members 1 and 2 cannot dial each other, so they need member 3 as a relay.
func TestRemoteTakesNoPartInRelays(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		networks := listenAll(t, "http", 3)
		urls := networks[0].Peers
		networks[1].Peers = map[fabric.MemberID]string{1: urls[1], 2: urls[2]} // Member 3 is a remote of member 2.
		networks[2].Peers = map[fabric.MemberID]string{2: urls[2], 3: urls[3]} // Member 1 is a remote of member 3.
		for i := range 2 {
			networks[i].Dial = func(ctx context.Context, addr string) (net.Conn, error) {
				if "http://"+addr != urls[3] {
					return nil, errRefusedByTest
				}
				return peertest.Dial(ctx, addr)
			}
		}
		nodes := openAll(t, Config{Members: votersOf(1, 2, 3)}, networks)
		poll.Until(t, "member 3 refuses to relay for member 1", func() bool {
			return strings.Contains(nodes[0].dv.peer(2).links.State().RelayError, "not in the configuration")
		})
		second := nodes[1].dv
		poll.Until(t, "member 2 knows a path through member 3", func() bool {
			return len(second.driver.reach(second.peer(1)).Relays) > 0
		})
		if poll.Within(time.Minute, second.peer(1).links.Relayed) || second.peer(1).links.State().RelayError != "" {
			t.Errorf("member 2 has tried a remote as a relay: %+v", second.peer(1).links.State())
		}
		nodes[2].dv.AddPeer(1, []string{urls[1]})
		second.AddPeer(3, []string{urls[3]})
		onRoute(t, mesh.FabricRelay, nodes[0], nodes[1])
	})
}
