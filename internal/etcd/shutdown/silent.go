package shutdown

import (
	"context"
	"net"
)

// CloseSilent returns a listener whose Close also closes the connections that have sent nothing yet.
// etcd reads from a new connection to tell gRPC from HTTP/1, and gRPC reads its handshake. A shutdown
// waits for those reads regardless of the request timeout.
//
// The connections call received with the size of each read.
func CloseSilent(l net.Listener, received func(n int)) net.Listener {
	closed, cancel := context.WithCancel(context.Background())
	return silentListener{Listener: l, closed: closed, cancel: cancel, received: received}
}

type silentListener struct {
	net.Listener
	closed   context.Context
	cancel   context.CancelFunc
	received func(n int)
}

func (l silentListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &silentConn{Conn: c, keep: context.AfterFunc(l.closed, func() { c.Close() }), received: l.received}, nil
}

func (l silentListener) Close() error {
	defer l.cancel()
	return l.Listener.Close()
}

// A silentConn is closed together with its listener, unless a Read has already returned.
type silentConn struct {
	net.Conn
	keep     func() bool
	received func(n int)
}

func (c *silentConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.keep()
	c.received(n)
	return n, err
}

func (c *silentConn) Close() error {
	c.keep()
	return c.Conn.Close()
}
