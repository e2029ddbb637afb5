package shm

import (
	"cmp"
	"fmt"
	"net"

	"github.com/raftdv/dv/fabric/internal/onesided"
)

// conn is a Unix socket connection between two processes. Each handshake message carries three file
// descriptors: the shared page and the eventfd through which the sender is woken (its doorbell),
// and its data segment.
type conn struct {
	*net.UnixConn
	bell *bell
	own  *memory // local segment; nil before Prepare and once a link owns it
	file int     // descriptor of own until it has been sent, otherwise -1
	fds  []int   // descriptors received with the last message
}

const wantedFiles = 3

// Prepare implements onesided.Conn.
func (c *conn) Prepare(size int) (details []byte, err error) {
	c.own, err = newMemory("dv-segment", size)
	if err != nil {
		return nil, err
	}

	// Take the descriptor, because on the accepting side the link owns the memory before
	// SendHello is called.
	c.file = c.own.fd
	c.own.fd = -1
	return nil, nil
}

// SendHello implements onesided.Conn.
func (c *conn) SendHello(b []byte) error {
	defer c.closeFile()
	return send(c.UnixConn, b, c.bell.mem.fd, int(c.bell.event), c.file)
}

// Send implements onesided.Conn.
func (c *conn) Send(b []byte) error { return send(c.UnixConn, b) }

// Receive implements onesided.Conn.
func (c *conn) Receive() (b []byte, err error) {
	b, c.fds, err = receive(c.UnixConn)
	return b, err
}

// Join implements onesided.Conn.
func (c *conn) Join(_ []byte, size int) (*onesided.Link, error) {
	if len(c.fds) != wantedFiles {
		return nil, fmt.Errorf("%w: got %d file descriptors, want %d", onesided.ErrBadHello, len(c.fds), wantedFiles)
	}

	// Open all three even if one fails, so that every descriptor is closed.
	fds := c.fds
	c.fds = nil // the open functions below take ownership
	bellMem, first := openMemory(fds[0], bellLen)
	e, second := openEvent(fds[1])
	far, third := openMemory(fds[2], size)
	release := func() {
		for _, m := range []*memory{bellMem, far} {
			if m != nil {
				m.release()
			}
		}
		if e >= 0 {
			e.close()
		}
	}
	if err := cmp.Or(first, second, third); err != nil {
		release()
		return nil, err
	}

	own := c.own
	c.own = nil
	r := new(ringer)
	r.attach(bellMem, e)
	return &onesided.Link{
		Local:    own.b,
		Remote:   far.b,
		WakePeer: r.Wake,
		Release: func() {
			own.release()
			release()
		},
	}, nil
}

// Wait implements onesided.Conn.
func (c *conn) Wait() error {
	var b [1]byte
	n, err := c.Read(b[:])
	if n > 0 {
		return fmt.Errorf("%w: unexpected data after the handshake", onesided.ErrBadHello)
	}
	return err
}

// Cleanup implements onesided.Conn.
func (c *conn) Cleanup() {
	closeAll(c.fds)
	c.closeFile()
	if c.own != nil {
		c.own.release()
	}
}

func (c *conn) closeFile() {
	if c.file >= 0 {
		closeAll([]int{c.file})
		c.file = -1
	}
}
