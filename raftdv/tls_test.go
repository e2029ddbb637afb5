package raftdv

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testcert"
)

func TestStartRefusesTLSThatAuthenticatesNoClient(t *testing.T) {
	rc, cfg := single(t)
	overTLS(mutualTLS())(nil, &cfg.Network)
	cfg.Network.TLS.ClientAuth = tls.NoClientCert

	_, err := StartNode(rc, onlyFirst, cfg)
	wantError(t, err, "give every member a client certificate")
}

func TestStartWarnsOfTLSThatTrustsTheSystemRoots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		rc, cfg := single(t)
		overTLS(mutualTLS())(nil, &cfg.Network)
		cfg.Network.TLS.ClientCAs = nil
		cfg.Network.Logger = slog.New(slog.NewTextHandler(&log, nil))

		n, err := StartNode(rc, onlyFirst, cfg)
		must(t, err)
		n.Stop()
		if !strings.Contains(log.String(), "ClientCAs is nil") {
			t.Errorf("the log lacks a warning:\n%s", &log)
		}
	})
}

// The steps are those of docs/library/upgrading.md. GetConfigForClient gives a member the TLS that is now refused.
func TestClusterBeginsToAuthenticateClientsOneMemberAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mutual := mutualTLS()
		lax := mutual.Clone()
		lax.ClientAuth = tls.NoClientCert
		lax.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return nil, nil }

		c := newCluster(t, Config{})
		c.connect = overTLS(lax)
		c.start(2)

		c.connect = overTLS(mutual)
		for id, m := range c.members {
			m.stop()
			c.run(m, RestartNode)
			c.waitConnected()
			c.write(id, fmt.Sprint("upgraded ", id))
		}
	})
}

// The callbacks are those of docs/library/network.md.
func TestRestartedMemberConnectsOnlyIfExpiredCertificatesWereRenewed(t *testing.T) {
	for _, renews := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			ca := testcert.NewAuthority("members")
			expiry := time.Now().Add(time.Second)
			var current [3]atomic.Pointer[tls.Certificate]
			issue := func(id uint64, notAfter time.Time) {
				r := testcert.Request{Hosts: []string{fmt.Sprint("127.0.0.", id)}, NotAfter: notAfter}
				current[id].Store(new(ca.IssueRequest(r)))
			}
			issue(1, expiry)
			issue(2, expiry)

			c := newCluster(t, Config{})
			c.connect = func(m *testMember, n *mesh.Config) {
				config := ca.Config()
				config.Certificates = nil
				config.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return current[m.id].Load(), nil }
				config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
					return current[m.id].Load(), nil
				}
				overTLS(config)(m, n)
			}
			c.start(2)

			issue(2, expiry.Add(time.Hour))
			if renews {
				issue(1, expiry.Add(time.Hour))
			}
			time.Sleep(time.Until(expiry) + time.Millisecond)
			c.write(2, "over the open connections")

			m := c.members[2]
			m.stop()
			c.run(m, RestartNode)
			if renews {
				c.write(2, "over new connections")
				return
			}
			poll.Until(t, "the member reports the expiry", func() bool {
				return strings.Contains(m.State().Peers[0].DialError, "expired")
			})
		})
	}
}
