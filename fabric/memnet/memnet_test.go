package memnet

import (
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/nettest"
)

func TestConnectionsConformToNetConn(t *testing.T) {
	nettest.TestConn(t, func() (net.Conn, net.Conn, func(), error) {
		client, server := newConnPair(netip.AddrPort{}, netip.AddrPort{})
		stop := func() {
			client.Close()
			server.Close()
		}
		return client, server, stop, nil
	})
}

func TestNetworkReturnsErrorsOfSocketsInVirtualTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var n Network
		l, err := n.Listen("127.0.0.2:0")
		expectError(t, "listen", err, nil)
		addr := l.Addr().String()
		_, err = n.Listen(addr)
		expectError(t, "listen twice", err, syscall.EADDRINUSE)

		c, err := n.Dial(t.Context(), addr)
		expectError(t, "dial", err, nil)
		c.SetDeadline(time.Now().Add(time.Hour))
		_, err = c.Write(make([]byte, bufferSize+1))
		expectError(t, "write to a peer that does not read", err, os.ErrDeadlineExceeded)

		l.Close()
		c.SetDeadline(time.Time{})
		_, err = c.Write([]byte{0})
		expectError(t, "write to a closed peer", err, syscall.EPIPE)
		_, err = l.Accept()
		expectError(t, "accept after Close", err, net.ErrClosed)
		_, err = n.Dial(t.Context(), addr)
		expectError(t, "dial after Close", err, syscall.ECONNREFUSED)
		_, err = n.Listen(addr)
		expectError(t, "listen after Close", err, nil)
	})
}
