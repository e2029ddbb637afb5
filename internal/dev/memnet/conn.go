package memnet

import (
	"bytes"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// bufferSize is the number of unread bytes in one direction at which Write blocks.
const bufferSize = 1 << 20

// A conn is one end of a connection.
type conn struct {
	addr netip.AddrPort
	peer *conn

	// Both ends share changed, whose lock guards the remaining fields.
	changed       *sync.Cond
	unread        bytes.Buffer
	closed        bool
	writing       bool // a Write is in progress, and other writes must wait for it
	readDeadline  time.Time
	writeDeadline time.Time
}

func newConnPair(clientAddr, serverAddr netip.AddrPort) (client, server *conn) {
	changed := sync.NewCond(new(sync.Mutex))
	client = &conn{addr: clientAddr, changed: changed}
	server = &conn{addr: serverAddr, changed: changed, peer: client}
	client.peer = server
	return client, server
}

func (c *conn) Read(b []byte) (int, error) {
	c.changed.L.Lock()
	defer c.changed.L.Unlock()

	for {
		switch {
		case c.closed:
			return 0, opError("read", c.peer.addr, net.ErrClosed)
		case expired(c.readDeadline):
			return 0, opError("read", c.peer.addr, os.ErrDeadlineExceeded)
		case c.unread.Len() > 0 || len(b) == 0:
			c.changed.Broadcast()
			return c.unread.Read(b)
		case c.peer.closed:
			return 0, io.EOF
		}
		c.wait(c.readDeadline)
	}
}

func (c *conn) Write(b []byte) (int, error) {
	c.changed.L.Lock()
	defer c.changed.L.Unlock()

	for c.writing {
		c.changed.Wait()
	}
	c.writing = true
	written, err := c.write(b)
	c.writing = false
	c.changed.Broadcast()

	if err != nil {
		return written, opError("write", c.peer.addr, err)
	}
	return written, nil
}

// write copies b to the peer's buffer as space becomes free. The caller holds the lock.
func (c *conn) write(b []byte) (written int, err error) {
	for {
		switch {
		case c.closed:
			return written, net.ErrClosed
		case expired(c.writeDeadline):
			return written, os.ErrDeadlineExceeded
		case c.peer.closed:
			return written, syscall.EPIPE
		}

		n := min(len(b)-written, bufferSize-c.peer.unread.Len())
		c.peer.unread.Write(b[written : written+n])
		written += n
		if written == len(b) {
			return written, nil
		}

		if n > 0 {
			c.changed.Broadcast()
		}
		c.wait(c.writeDeadline)
	}
}

func (c *conn) Close() error {
	return c.update("close", func() { c.closed = true })
}

func (c *conn) SetDeadline(t time.Time) error {
	return c.update("set", func() {
		c.readDeadline = t
		c.writeDeadline = t
	})
}

func (c *conn) SetReadDeadline(t time.Time) error {
	return c.update("set", func() { c.readDeadline = t })
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	return c.update("set", func() { c.writeDeadline = t })
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.addr) }
func (c *conn) RemoteAddr() net.Addr { return c.peer.LocalAddr() }

// update applies a change to an open connection, and wakes the calls that are blocked on it.
func (c *conn) update(op string, change func()) error {
	c.changed.L.Lock()
	defer c.changed.L.Unlock()
	if c.closed {
		return opError(op, c.peer.addr, net.ErrClosed)
	}

	change()
	c.changed.Broadcast()
	return nil
}

// wait blocks until the connection changes or the deadline passes. The caller holds the lock.
func (c *conn) wait(deadline time.Time) {
	if !deadline.IsZero() {
		timer := time.AfterFunc(time.Until(deadline), func() {
			c.changed.L.Lock()
			defer c.changed.L.Unlock()
			c.changed.Broadcast()
		})
		defer timer.Stop()
	}
	c.changed.Wait()
}

func expired(deadline time.Time) bool {
	return !deadline.IsZero() && !time.Now().Before(deadline)
}
