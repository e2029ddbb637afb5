package shutdown

import (
	"context"
	"net"
)

// CloseSilent returns a listener whose Close also closes the connections that have sent nothing yet.
// etcd reads from a new connection to tell gRPC from HTTP/1, and gRPC reads its handshake. A shutdown
// waits for those reads regardless of the request timeout.
func CloseSilent(l net.Listener) net.Listener {
	closed, cancel := context.WithCancel(context.Background())
	return silentListener{Listener: l, closed: closed, cancel: cancel}
}

type silentListener struct {
	net.Listener
	closed context.Context
	cancel context.CancelFunc
}

func (l silentListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &silentConn{Conn: c, keep: context.AfterFunc(l.closed, func() { c.Close() })}, nil
}

func (l silentListener) Close() error {
	defer l.cancel()
	return l.Listener.Close()
}

// A silentConn is closed together with its listener, unless a Read has already returned.
type silentConn struct {
	net.Conn
	keep func() bool
}

func (c *silentConn) Read(p []byte) (int, error) {
	defer c.keep()
	return c.Conn.Read(p)
}

func (c *silentConn) Close() error {
	c.keep()
	return c.Conn.Close()
}
