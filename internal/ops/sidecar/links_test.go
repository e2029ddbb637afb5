package sidecar

import (
	"context"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testcert"
)

func openTestLinks(t *testing.T, files transport.TLSInfo) *links {
	t.Helper()
	l, err := newLinks(&net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)}, func() transport.TLSInfo { return files })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.close)
	return l
}

// delivers reports whether a report of sender reaches receiver. It returns false if one of them
// refuses the connection.
func delivers(t *testing.T, sender, receiver *links) bool {
	t.Helper()
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	running.Go(func() { _ = sender.serve(ctx) })
	running.Go(func() {
		for chans.Await(ctx, time.After(time.Millisecond)) {
			sender.publish([]byte("report"))
		}
	})

	received := false
	poll.Until(t, "a connection ends without a timeout", func() bool {
		err := receiver.receive(ctx, sender.quic.Conn.LocalAddr().String(), func([]byte) error {
			received = true
			return io.EOF
		})
		_, refused := errors.AsType[*quic.TransportError](err)
		return received || refused
	})
	return received
}

func TestLinksRefuseCertificatesThatAreRevokedOrForAnotherAddress(t *testing.T) {
	ca := testcert.NewAuthority("peers")
	revoked := ca.Files(t, "127.0.0.1")
	foreign := ca.Files(t, "192.0.2.1")
	good := ca.Files(t, "127.0.0.1")
	good.CRLFile = ca.Revoke(t, revoked)
	lenient := good
	lenient.SkipClientSANVerify = true

	for name, c := range map[string]struct {
		sender, receiver transport.TLSInfo
		want             bool
	}{
		"valid":                  {sender: good, receiver: good, want: true},
		"revoked sender":         {sender: revoked, receiver: good},
		"revoked receiver":       {sender: lenient, receiver: revoked},
		"foreign sender":         {sender: foreign, receiver: lenient},
		"foreign receiver":       {sender: good, receiver: foreign},
		"address check disabled": {sender: lenient, receiver: foreign, want: true},
	} {
		t.Run(name, func(t *testing.T) {
			sender := openTestLinks(t, c.sender)
			if got := delivers(t, sender, openTestLinks(t, c.receiver)); got != c.want {
				t.Errorf("delivered = %v, want %v", got, c.want)
			}
			poll.Until(t, "the connection is no longer counted", func() bool { return sender.connections.InUse() == 0 })
		})
	}
}

func TestLinksLimitTheConnectionsOfAHost(t *testing.T) {
	sender := openTestLinks(t, transport.TLSInfo{})
	for range maxConnectionsPerHost {
		if err := sender.connections.Acquire("127.0.0.1"); err != nil {
			t.Fatal(err)
		}
	}
	if delivers(t, sender, openTestLinks(t, transport.TLSInfo{})) {
		t.Error("a connection over the limit was accepted")
	}
}

// partialDNS has one record in each direction. Other forward lookups hang.
type partialDNS struct{}

func (partialDNS) LookupAddr(context.Context, string) ([]string, error) {
	return []string{"m1.reverse.test."}, nil
}

func (partialDNS) LookupNetIP(ctx context.Context, _, host string) ([]netip.Addr, error) {
	if host == "forward.test" {
		return []netip.Addr{netip.MustParseAddr("192.0.2.1")}, nil
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestCertificateMayNameItsHostThroughDNS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for names, want := range map[string]bool{
			"":                             true,
			"slow.test forward.test":       true,
			"m1.reverse.test":              true,
			"*.reverse.test":               true,
			"m2.reverse.test *.verse.test": false,
		} {
			cert := &x509.Certificate{DNSNames: strings.Fields(names)}
			err := verifyAddress(t.Context(), partialDNS{}, cert, netip.MustParseAddr("::ffff:192.0.2.1"))
			if accepted := err == nil; accepted != want {
				t.Errorf("%q: accepted = %v, want %v", names, accepted, want)
			}
		}
	})
}
