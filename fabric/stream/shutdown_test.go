package stream

import (
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
)

// slowCloseConn delays Close, as happens on a busy machine because shutdown closes the connection
// in another goroutine.
type slowCloseConn struct{ net.Conn }

func (s slowCloseConn) Close() error {
	time.Sleep(20 * time.Millisecond)
	return s.Conn.Close()
}

// The reader must exit when its TLS connection is shut down while the peer is sending at full
// speed. It must not spin on a full buffer, for which tls.Conn.Read returns 0 and no error even
// after Close.
func TestReaderExitsWhenClosedUnderLoad(t *testing.T) {
	n := network{tls: true}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	r := &recorder{deliver: func(fabric.MemberID, []fabric.Frame) {}}
	p, err := New(Config{Self: self, Incarnation: 1, IdleTimeout: time.Hour}, r)
	if err != nil {
		t.Fatal(err)
	}
	p.AddPeer(remote)
	raw, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	far := n.server(accepted)
	go drain(far)
	go func() {
		defer far.Close()
		w := &wire{}
		b := w.encode(fabric.KindCredit, 0, 0, prefaceBody(1))
		for link := uint64(1); ; link++ {
			if _, err := far.Write(b); err != nil {
				return
			}
			b = w.encode(fabric.KindData, fabric.LaneAppend, link, make([]byte, 60<<10))
		}
	}()
	near := n.client(raw)
	if err := near.(*tls.Conn).Handshake(); err != nil {
		t.Fatal(err)
	}
	done, err := p.AttachReceive(remote, Session{PeerIncarnation: 1, Socket: slowCloseConn{raw}}, near, nil)
	if err != nil {
		t.Fatal(err)
	}
	r.until(t, "frames arrive", func() bool { return len(r.frames) >= 10 })
	p.RemovePeer(remote)
	select {
	case <-done:
	case <-time.After(poll.Timeout):
		t.Fatal("the reader is still running long after its connection was closed")
	}
	p.Close()
}
