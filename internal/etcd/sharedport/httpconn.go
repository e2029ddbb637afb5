package sharedport

import (
	"crypto/tls"
	"io"
	"sync"
	"sync/atomic"

	"golang.org/x/net/http2"
)

// An httpConn is net/http's side of an HTTP/2 connection. Once the connection has moved to gRPC's server, it
// looks to net/http as if the client had left.
type httpConn struct {
	*tls.Conn
	listener *listener

	// Only Read uses these fields.
	greeting *greeting // nil after its verdict
	unread   []byte    // what the greeting has consumed, and Read has not returned yet

	writing sync.Mutex // is held during a write, and guards the fields below
	out     scanner
	greeted bool // net/http has sent its settings
	ending  bool // net/http has sent GOAWAY, or a write has failed

	moved atomic.Pointer[grpcConn] // is set with writing held
}

// Read withholds a frame of the greeting only until it is complete. net/http would wait for that too.
func (c *httpConn) Read(p []byte) (int, error) {
	if len(c.unread) == 0 && c.greeting != nil {
		c.readGreeting()
	}

	switch {
	case c.moved.Load() != nil:
		return 0, io.EOF
	case len(c.unread) > 0:
		n := copy(p, c.unread)
		c.unread = c.unread[n:]
		return n, nil
	}
	c.unread = nil
	return c.Conn.Read(p)
}

func (c *httpConn) readGreeting() {
	consumed, v := c.greeting.next()
	if v != useGRPC || !c.move() {
		c.unread = consumed
	}
	if v != undecided {
		c.greeting = nil
	}
}

// move gives the connection to gRPC's server, and reports whether that was possible.
func (c *httpConn) move() bool {
	c.writing.Lock()
	defer c.writing.Unlock()
	if !c.greeted || c.ending || !c.out.atBoundary() {
		return false
	}

	moved := newGRPCConn(c.Conn, c.greeting)
	if !c.listener.moved.offer(moved) {
		return false
	}
	c.moved.Store(moved)
	movedConnections.Inc()
	return true
}

// Write discards p if the connection has moved.
func (c *httpConn) Write(p []byte) (int, error) {
	c.writing.Lock()
	defer c.writing.Unlock()
	if c.moved.Load() != nil {
		return len(p), nil
	}

	c.out.scanAll(p, c.sending)
	n, err := c.Conn.Write(p)
	if err != nil {
		c.ending = true
	}
	return n, err
}

func (c *httpConn) sending(h http2.FrameHeader) {
	if h.Type == http2.FrameSettings {
		c.greeted = true
	}
	if h.Type == http2.FrameGoAway {
		c.ending = true
	}
}

// Close closes a connection that has not moved. Otherwise it returns only when gRPC's server is done with the
// connection, and drains it if a shutdown begins. net/http thus counts it as active, and Shutdown waits for it.
func (c *httpConn) Close() error {
	moved := c.moved.Load()
	if moved == nil {
		return c.Conn.Close()
	}

	select {
	case <-moved.closed:
	case <-c.listener.shutdown:
		moved.drain()
	}
	return nil
}
