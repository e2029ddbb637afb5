package fabrictest

import (
	"net"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
)

// Close must also close a connection that is still being dialed, even if its direction is cut.
func TestProxiesCloseConnectionBeingDialed(t *testing.T) {
	listen := func() net.Listener {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		return l
	}
	far := listen()
	dialling, closing := make(chan struct{}), make(chan struct{})
	s := NewProxies(func(fabric.MemberID) net.Addr {
		close(dialling)
		<-closing
		return far.Addr()
	})
	s.Add(1, 2, listen())
	s.Cut(1, 2)
	s.Cut(2, 1)
	near, err := net.Dial("tcp", s.Addr(1, 2).String())
	if err != nil {
		t.Fatal(err)
	}
	defer near.Close()
	if _, err := near.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}
	<-dialling
	r := s.list()[0]
	done := make(chan struct{})
	go func() { s.Close(); close(done) }()
	poll.Until(t, "Close has closed the existing connections", func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.closed
	})
	close(closing)
	<-done // hangs if Close misses the new connection
}
