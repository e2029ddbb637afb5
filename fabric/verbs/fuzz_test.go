package verbs

import (
	"bytes"
	"io"
	"net"
	"testing"
)

// A replayConn is a connection that yields recorded input.
type replayConn struct {
	net.Conn
	input io.Reader
}

func (c replayConn) Read(b []byte) (int, error) { return c.input.Read(b) }

func FuzzHandshakeFraming(f *testing.F) {
	f.Add([]byte("\x05\x00hello"))
	f.Fuzz(func(t *testing.T, b []byte) {
		c := &conn{Conn: replayConn{input: bytes.NewReader(b)}}
		if message, err := c.Receive(); err == nil && !bytes.HasPrefix(b[2:], message) {
			t.Errorf("%x yields the message %x", b, message)
		}
	})
}
