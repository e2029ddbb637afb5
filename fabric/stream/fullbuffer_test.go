package stream

import (
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// slowCloseConn closes a little later, as it is on a machine whose processors are busy:
// retire has another goroutine close the connection.
type slowCloseConn struct{ net.Conn }

func (s slowCloseConn) Close() error {
	time.Sleep(20 * time.Millisecond)
	return s.Conn.Close()
}

// TestReaderExitsWhenClosedUnderLoad: a connection under TLS is retired while its peer sends as
// fast as it can. Its reader ends. (tls.Conn.Read into no room returns 0 and no error,
// closed or not.)
func TestReaderExitsWhenClosedUnderLoad(t *testing.T) {
	n := network{tls: true}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	r := &recorder{deliver: func(fabric.MemberID, []fabric.Frame) {}}
	p, err := New(Config{Self: self, Incarnation: 1}, r)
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
	time.Sleep(20 * time.Millisecond)
	p.RemovePeer(remote)
	select {
	case <-done:
	case <-time.After(3 * time.Second):
		t.Fatal("the reader of a connection that was closed 3 s ago still runs, and keeps a processor busy; Close would wait for it for ever")
	}
	p.Close()
}
