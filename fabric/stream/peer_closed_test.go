package stream

import (
	"crypto/tls"
	"errors"
	"net"
	"testing"
	"testing/synctest"
)

// A peer that crashes in the middle of a TLS record must be reported like a peer that crashes
// between records.
func TestTruncatedTLSRecordCountsAsPeerClosed(t *testing.T) {
	for name, last := range map[string][]byte{"between": nil, "within": {0x17, 3, 3, 0, 64, 1, 2, 3}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &recorder{}
				p := newTestPort(t, Config{}, r)
				near, far := net.Pipe()
				n := network{tls: true}
				client := n.client(near)
				shaken := make(chan error, 1)
				go func() { shaken <- n.server(far).(*tls.Conn).Handshake() }()
				if err := client.(*tls.Conn).Handshake(); err != nil {
					t.Fatal(err)
				}
				if err := <-shaken; err != nil {
					t.Fatal(err)
				}
				done, err := p.AttachReceive(remote, n.session(1, client), client, nil)
				if err != nil {
					t.Fatal(err)
				}
				if last != nil {
					if _, err := far.Write(last); err != nil {
						t.Fatal(err)
					}
				}
				far.Close() // The kernel closes a crashed process's sockets.
				<-done
				if why := r.snapshot().ended; len(why) != 1 || !errors.Is(why[0], ErrPeerClosed) {
					t.Errorf("close reasons = %v, want ErrPeerClosed", why)
				}
			})
		})
	}
}
