package stream

import (
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/dev/poll"
)

func TestPacketCountsSurviveReconnection(t *testing.T) {
	p := newTestPort(t, Config{IdleTimeout: time.Hour}, &recorder{})

	var before uint64
	for range 3 {
		// The connections of etcd's listener embed their socket in this way.
		near, _ := socketPair(t, network{family: "tcp"})
		conn := struct{ *net.TCPConn }{near.(*net.TCPConn)}

		// The TLS handshake stays unanswered, but its first message is a data segment.
		if _, err := p.AttachSend(remote, Session{PeerIncarnation: 1}, network{tls: true}.client(conn), nil); err != nil {
			t.Fatal(err)
		}
		poll.Until(t, "the new connection is counted", func() bool { return p.Stats(nil)[0].PacketsResolved > before })

		got := p.Stats(nil)[0]
		if got.PacketsLost != 0 {
			t.Errorf("%d packets lost on loopback, want 0", got.PacketsLost)
		}
		before = got.PacketsResolved
	}
}

func TestNoPacketCountsWithoutTCP(t *testing.T) {
	unixConn, _ := socketPair(t, network{family: "unix"})
	pipe, _ := bufferedPipe()
	for _, conn := range []net.Conn{unixConn, pipe, tls.Client(pipe, nil)} {
		var total packetCounts
		m := newLossMeter(conn, nil)
		m.sample(&total)
		if total != (packetCounts{}) {
			t.Errorf("%T: got %+v, want zero", conn, total)
		}
	}
}
