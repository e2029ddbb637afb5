package memnet

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"syscall"
)

const (
	// backlog is the number of connections that can wait for Accept. Further dials are refused.
	backlog = 1024
	// Automatic ports are assigned in turn from this range.
	firstAutomaticPort = 32768
	automaticPorts     = 1<<16 - firstAutomaticPort
)

// A Network connects dialers to listeners. An address is an IP address and a port, such as
// "127.0.0.1:2380"; host names are not resolved.
//
// The zero value is an empty network. A Network is safe for concurrent use within one bubble.
type Network struct {
	mu        sync.Mutex
	listeners map[netip.AddrPort]*listener
	assigned  int // number of automatic ports assigned so far
}

// Listen returns a listener at addr. If the port is 0, Listen chooses one. The error wraps
// syscall.EADDRINUSE if the address already has an open listener.
func (n *Network) Listen(addr string) (net.Listener, error) {
	local, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, opError("listen", local, err)
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	if local.Port() == 0 {
		local = n.assignPort(local.Addr())
	}
	if n.listeners[local] != nil {
		return nil, opError("listen", local, syscall.EADDRINUSE)
	}

	l := &listener{network: n, addr: local, pending: make(chan *conn, backlog)}
	if n.listeners == nil {
		n.listeners = make(map[netip.AddrPort]*listener)
	}
	n.listeners[local] = l
	return l, nil
}

// Dial connects from 127.0.0.1 to addr, without waiting for Accept. The error wraps
// syscall.ECONNREFUSED if the address has no listener.
func (n *Network) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return n.DialFrom(ctx, netip.AddrFrom4([4]byte{127, 0, 0, 1}), addr)
}

// DialFrom is like [Network.Dial], but connects from the given source address.
func (n *Network) DialFrom(ctx context.Context, source netip.Addr, addr string) (net.Conn, error) {
	remote, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, opError("dial", remote, err)
	}
	if err := ctx.Err(); err != nil {
		return nil, opError("dial", remote, err)
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[remote]
	if l == nil || len(l.pending) == backlog {
		return nil, opError("dial", remote, syscall.ECONNREFUSED)
	}

	client, server := newConnPair(n.assignPort(source), remote)
	l.pending <- server
	return client, nil
}

// assignPort returns host with the next automatic port. The caller holds n.mu.
func (n *Network) assignPort(host netip.Addr) netip.AddrPort {
	port := firstAutomaticPort + n.assigned%automaticPorts
	n.assigned++
	return netip.AddrPortFrom(host, uint16(port))
}

type listener struct {
	network *Network
	addr    netip.AddrPort
	pending chan *conn // sent to and closed only with network.mu held
}

func (l *listener) Accept() (net.Conn, error) {
	c, ok := <-l.pending
	if !ok {
		return nil, opError("accept", l.addr, net.ErrClosed)
	}
	return c, nil
}

// Close frees the address, and closes the connections that have not been accepted.
func (l *listener) Close() error {
	l.network.mu.Lock()
	defer l.network.mu.Unlock()
	if l.network.listeners[l.addr] != l {
		return opError("close", l.addr, net.ErrClosed)
	}

	delete(l.network.listeners, l.addr)
	close(l.pending)
	for c := range l.pending {
		c.Close()
	}
	return nil
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }

func opError(op string, addr netip.AddrPort, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Addr: net.TCPAddrFromAddrPort(addr), Err: err}
}
