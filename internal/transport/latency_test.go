package transport

import (
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

// delayProxy returns the address of a proxy to target that adds rtt/2 of latency in each direction,
// and one rtt for the TCP handshake.
func delayProxy(t *testing.T, target string, rtt time.Duration, dials *atomic.Int64) string {
	l := peertest.Listen(t, "127.0.0.1:0")
	type piece struct {
		at time.Time
		b  []byte // nil at the end of the stream
	}
	carry := func(to, from net.Conn, handshake time.Duration) {
		begin, way := time.Now(), make(chan piece, 1024)
		go func() {
			for b := []byte(nil); ; {
				b = make([]byte, 32<<10)
				n, err := from.Read(b)
				at := time.Now()
				if min := begin.Add(handshake); at.Before(min) {
					at = min
				}
				if err != nil {
					way <- piece{at: at.Add(rtt / 2)}
					return
				}
				way <- piece{at.Add(rtt / 2), b[:n]}
			}
		}()
		defer to.Close()
		for p := range way {
			time.Sleep(time.Until(p.at))
			if p.b == nil {
				return
			}
			if _, err := to.Write(p.b); err != nil {
				from.Close()
			}
		}
	}
	go func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			dials.Add(1)
			if far, err := peertest.Dial(t.Context(), target); err != nil {
				near.Close()
			} else {
				go carry(far, near, rtt)
				go carry(near, far, 0)
			}
		}
	}()
	return l.Addr().String()
}

// Two members with a 300 ms round trip that start simultaneously must connect without repeatedly
// canceling each other's dials.
func TestDistantMembersConnectWithFewDials(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		o := nodeOptions{config: Config{Network: mesh.Config{Fabrics: []string{mesh.FabricStream}}, RequireFabric: true}, tls: testTLS(t)}
		a, b := newNode(t, 1, o), newNode(t, 2, o)
		for _, n := range []*node{a, b} {
			n.start(t, o)
			t.Cleanup(n.stop)
		}
		var dials atomic.Int64
		to := func(n *node) []string {
			return []string{"https://" + delayProxy(t, strings.TrimPrefix(n.url, "https://"), 300*time.Millisecond, &dials)}
		}
		toA, toB := to(a), to(b)
		a.tr.AddPeer(types.ID(2), toB)
		b.tr.AddPeer(types.ID(1), toA)
		poll.Until(t, "both members are connected", func() bool {
			return a.dv.peer(2).links.Dialed() && b.dv.peer(1).links.Dialed()
		})
		if n := dials.Load(); n > 8 {
			t.Errorf("connecting took %d dials, want at most 8", n)
		}
	})
}
