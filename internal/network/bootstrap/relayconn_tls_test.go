package bootstrap

import (
	"fmt"
	"net"
	"testing"

	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testcert"
)

// amongHosts starts three connected members, each with its own address and a certificate for only
// that address.
func amongHosts(t *testing.T, skipSAN bool) (a, b, c *member) {
	t.Helper()
	addrs := []string{"127.0.0.11", "127.0.0.12", "127.0.0.13"}
	all := make([]options, len(addrs))
	authority := testcert.NewAuthority("peers")
	for i, addr := range addrs {
		info := authority.Files(t, addr)
		info.LocalAddr = addr
		info.SkipClientSANVerify = skipSAN
		all[i] = options{tls: info, addr: addr + ":0"}
	}
	members := startMembers(t, all...)
	return members[0], members[1], members[2]
}

// Relaying must work with per-host certificates, although etcd's peer listener checks a client's
// certificate against the source address, which is the relay's.
func TestRelayWorksWithPerHostCertificates(t *testing.T) {
	// With skip set, the listener does not check the address, so that case is the control.
	for _, skip := range []bool{true, false} {
		t.Run(fmt.Sprintf("skip-client-san-verification=%v", skip), func(t *testing.T) {
			a, b, c := amongHosts(t, skip)
			s, err := a.peer(b.id).dialVia(t.Context(), a.peer(c.id))
			if err != nil {
				t.Fatal(err)
			}
			s.Close()
		})
	}
}

// Idle relay connections to a destination are limited in number, and are closed when the
// destination stops.
func TestIdleRelayConnectionsAreBounded(t *testing.T) {
	virtual(t, func(t *testing.T) {
		_, b, c := amongHosts(t, false)
		var conns []net.Conn
		for range maxRelayConnsEach {
			conn, err := c.peer(b.id).openRelayConn(t.Context(), b.id, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			conns = append(conns, conn)
		}
		if conn, err := c.peer(b.id).openRelayConn(t.Context(), b.id, 0); err == nil {
			conn.Close()
			t.Fatalf("connection %d was accepted despite the limit", maxRelayConnsEach+1)
		}
		conns[0].Close()
		poll.Until(t, "the closed connection is released", func() bool {
			return b.RelayStats().Open == maxRelayConnsEach-1
		})
		b.Stop()
		if n := b.RelayStats().Open; n != 0 {
			t.Errorf("%d connections are still open after Stop", n)
		}
	})
}
