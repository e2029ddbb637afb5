package network

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testcert"
)

func TestMembersConnectUnlessTheirProtocolsDiffer(t *testing.T) {
	for protocol, connects := range map[string]bool{"chess": true, "": true, "checkers": false} {
		linksVirtual(t, "http", 2, func(t *testing.T, configs []Config) {
			a := linksOpen(t, 1, "chess", configs[0])
			b := linksOpen(t, 2, protocol, configs[1])
			if connects {
				linksAwaitRoute(t, FabricStream, a, b)
				return
			}
			linksAwaitDialError(t, a, 2, "different protocols")
			linksAwaitDialError(t, b, 1, "different protocols")
		})
	}
}

func TestDialOfUnknownMemberIsRefusedByDefault(t *testing.T) {
	linksVirtual(t, "http", 2, func(t *testing.T, configs []Config) {
		configs[0].Peers = map[fabric.MemberID]string{1: configs[0].Peers[1]}
		ports := linksOpenAll(t, configs)

		linksAwaitDialError(t, ports[1], 1, ErrUnknownMember.Error())
		if peers := ports[0].Peers(); len(peers) > 0 {
			t.Errorf("member 1 has the peers %v", peers)
		}
	})
}

// linksCertify gives each member a certificate for the host that all share and for one of names.
// Verify expects the name m1 from member 1, and so on.
func linksCertify(configs []Config, names ...string) {
	authority := testcert.NewAuthority("peers")
	for i, name := range names {
		configs[i].TLS = authority.Config(name, "127.0.0.1")
		configs[i].Verify = func(id fabric.MemberID, state tls.ConnectionState) error {
			return state.PeerCertificates[0].VerifyHostname("m" + id.String())
		}
	}
}

// linksSeparate lets members 1 and 2 dial only member 3.
func linksSeparate(configs []Config) {
	third := configs[2]
	for i := range 2 {
		configs[i].Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			if addr != third.Listener.Addr().String() {
				return nil, errors.New("cut")
			}
			return third.Dial(ctx, addr)
		}
	}
}

const linksWrongCertificate = "the certificate is not that of member 2"

func TestVerifyAcceptsMembersDirectlyAndThroughRelay(t *testing.T) {
	linksVirtual(t, "https", 3, func(t *testing.T, configs []Config) {
		linksCertify(configs, "m1", "m2", "m3")
		linksSeparate(configs)
		ports := linksOpenAll(t, configs)

		linksAwaitRoute(t, FabricStream, ports[0], ports[2])
		linksAwaitRoute(t, FabricRelay, ports[0], ports[1])
	})
}

func TestVerifyRefusesAnotherMembersCertificateAtBothEnds(t *testing.T) {
	linksVirtual(t, "https", 2, func(t *testing.T, configs []Config) {
		linksCertify(configs, "m1", "m3")
		ports := linksOpenAll(t, configs)

		linksAwaitDialError(t, ports[0], 2, linksWrongCertificate)
		linksAwaitDialError(t, ports[1], 1, linksWrongCertificate)
		if s := ports[0].Peers()[2]; s.Route != "" || s.Incarnation != 0 {
			t.Errorf("member 1 has accepted a handshake: %+v", s)
		}
	})
}

// The relay checks nothing, and member 2 shows a certificate with the relay's name.
func TestVerifyRefusesAnotherMembersCertificateThroughRelay(t *testing.T) {
	linksVirtual(t, "https", 3, func(t *testing.T, configs []Config) {
		linksCertify(configs, "m1", "m3", "m3")
		configs[2].Verify = nil
		linksSeparate(configs)
		ports := linksOpenAll(t, configs)

		for i, peer := range []fabric.MemberID{2, 1} {
			poll.NoError(t, "the relayed dial is refused", func() error {
				if s := ports[i].Peers()[peer]; !strings.Contains(s.RelayError, linksWrongCertificate) {
					return fmt.Errorf("%+v", s)
				}
				return nil
			})
		}
		if s := ports[0].Peers()[2]; s.Route != "" || s.Incarnation != 0 {
			t.Errorf("member 1 has accepted a handshake: %+v", s)
		}
	})
}

// The request holds the token, with which the server could pose as the member.
func TestServerThatFailsVerifyReceivesNothing(t *testing.T) {
	for name, trusted := range map[string]bool{"m2": true, "m3": false} {
		linksVirtual(t, "https", 2, func(t *testing.T, configs []Config) {
			linksCertify(configs, "m1", name)
			linksOpen(t, 1, "", configs[0])

			l := tls.NewListener(configs[1].Listener, configs[1].TLS)
			for range 5 {
				conn, err := l.Accept()
				if err != nil {
					t.Fatal(err)
				}
				n, err := conn.Read(make([]byte, 1))
				conn.Close()
				if (n > 0) != trusted {
					t.Errorf("the server with the certificate of %s read %d bytes, %v", name, n, err)
				}
			}
		})
	}
}
