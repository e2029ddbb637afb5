package stream

import (
	"net"
	"testing"

	"github.com/raftdv/dv/fabric"
)

// sink is a connection that discards writes and blocks reads until it is closed.
type sink struct {
	net.Conn
	closed chan struct{}
}

func (s *sink) Read([]byte) (int, error)    { <-s.closed; return 0, net.ErrClosed }
func (s *sink) Write(b []byte) (int, error) { return len(b), nil }
func (s *sink) Close() error                { close(s.closed); return nil }

func TestReceiveDoesNotAllocate(t *testing.T) {
	p, err := New(Config{Self: self, Incarnation: 1}, nopHandler{})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	p.AddPeer(remote)
	q := p.peer(remote)
	c := newRecvConn(q, Session{PeerIncarnation: 1}, &sink{closed: make(chan struct{})}, nil)
	w := &wire{}
	link := uint64(1)
	feed := func(b []byte) {
		c.w += copy(c.buf[c.w:], b)
		if err := c.process(true); err != nil {
			t.Fatal(err)
		}
	}
	feed(w.encode(fabric.KindCredit, 0, 0, prefaceBody(1)))
	h := fabric.Header{Kind: fabric.KindData, Lane: fabric.LaneAppend}
	var b []byte
	body, prefix := make([]byte, benchBody), make([]byte, benchPrefix)
	n := testing.AllocsPerRun(100, func() {
		b = b[:0]
		for range 100 {
			h.Link = link
			link++
			b = fabric.AppendFrame(b, &h, prefix, body)
		}
		feed(b)
	})
	if got := q.stats.Lane[fabric.LaneAppend].Delivered.Load(); got != link-1 {
		t.Fatalf("%d frames delivered of %d", got, link-1)
	}
	if n > 1 {
		t.Errorf("receiving 100 frames made %v allocations, want at most 1", n)
	}
}
