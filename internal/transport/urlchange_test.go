package transport

import (
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/network"
)

// When a peer's URL changes to https, the old connection stays in use until the peer responds at
// the new URL. After that, the old URL is no longer used.
func TestPeerURLCanChangeToTLS(t *testing.T) {
	t.Parallel()

	t.Run("higher", func(t *testing.T) { movesToTLS(t, 1, 2) })
	t.Run("lower", func(t *testing.T) { movesToTLS(t, 2, 1) })
}

func movesToTLS(t *testing.T, self, member types.ID) {
	o := nodeOptions{tls: testTLS(t), config: Config{Network: mesh.Config{RetryInterval: 50 * time.Millisecond}}}
	a, b := newNode(t, self, nodeOptions{}), newNode(t, member, nodeOptions{})
	for _, n := range []*node{a, b} {
		n.start(t, o)
		t.Cleanup(n.stop)
	}
	introduce([]*node{a, b})
	both := []*node{a, b}
	if self > member {
		both = []*node{b, a}
	}
	onRoute(t, mesh.FabricUDP, both...)

	// b's TLS listener accepts connections but does not serve yet.
	secure := newNode(t, member, o)
	var serves atomic.Bool
	var refused, controls atomic.Int64
	handler := b.tr.Handler()
	srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case !serves.Load():
			refused.Add(1)
			http.Error(w, "not yet", http.StatusServiceUnavailable)
			return
		case r.URL.Path == network.Path:
			controls.Add(1)
		}
		handler.ServeHTTP(w, r)
	})}
	t.Cleanup(func() { srv.Close() })
	go srv.Serve(secure.listener)
	a.tr.UpdatePeer(b.id, []string{secure.url})
	poll.Until(t, "a has tried the new URL", func() bool { return refused.Load() > 0 })
	if p := a.dv.peer(b.id); !p.links.Dialed() {
		t.Errorf("a lost b before b responded at its new URL: route = %s", p.routeName())
	}
	onRoute(t, mesh.FabricUDP, both...)
	exchange(t, both)

	serves.Store(true)
	poll.Until(t, "the control stream uses the new URL", func() bool { return controls.Load() > 0 })
	onRoute(t, mesh.FabricUDP, both...)
	exchange(t, both)
}

// When a relayed peer's URL changes, the relay connection is re-established to the new URL.
func TestRelayReconnectsAfterURLChange(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		w := startProxied(t, 3, nil)
		a, b, c := w.nodes[0], w.nodes[1], w.nodes[2]
		w.cut(a, b, true)
		w.onRoute(t, a, b, mesh.FabricRelay)
		other := newNode(t, b.id, nodeOptions{})
		var relayed atomic.Int64
		srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("X-Dv-Relayed") == c.id.String() && r.Header.Get("X-Server-From") == a.id.String() {
				relayed.Add(1)
			}
			b.tr.Handler().ServeHTTP(w, r)
		})}
		t.Cleanup(func() { srv.Close() })
		go srv.Serve(other.listener)
		for _, n := range []*node{a, c} {
			n.tr.UpdatePeer(b.id, []string{other.url})
		}
		poll.Until(t, "the relay connects to the new URL", func() bool { return relayed.Load() > 0 })
		w.onRoute(t, a, b, mesh.FabricRelay)
	})
}
