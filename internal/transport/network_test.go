package transport

import (
	"net"
	"sync/atomic"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/fabrictest"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

// newProxies returns an empty set of proxies on the test's network, which is closed when the test ends.
func newProxies(t *testing.T, target func(fabric.MemberID) net.Addr) *fabrictest.Proxies {
	proxies := fabrictest.NewProxies(target)
	proxies.Dial = func(_, addr string) (net.Conn, error) { return peertest.Dial(t.Context(), addr) }
	t.Cleanup(proxies.Close)
	return proxies
}

// A proxy is a single proxy in front of a member.
type proxy struct {
	addr   string
	target atomic.Pointer[node] // receives the connections that are accepted from now on
	link   *fabrictest.Proxies
}

// These IDs name the two sides of a proxy.
const (
	dialerSide fabric.MemberID = 1
	targetSide fabric.MemberID = 2
)

func newProxy(t *testing.T, target *node) *proxy {
	l := peertest.Listen(t, "127.0.0.1:0")
	p := &proxy{addr: l.Addr().String()}
	p.target.Store(target)

	p.link = newProxies(t, func(fabric.MemberID) net.Addr { return p.target.Load().listener.Addr() })
	p.link.Add(dialerSide, targetSide, l)
	return p
}

// cut silently stops all traffic through the proxy.
func (p *proxy) cut() {
	p.link.Cut(dialerSide, targetSide)
	p.link.Cut(targetSide, dialerSide)
}
