package cluster

import (
	"crypto/tls"
	"net"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/internal/dev/testcert"
)

// firstOwnAddress is the last byte of the first loopback address that Config.PeerTLS assigns.
const firstOwnAddress = 11

// tlsFiles holds a CA and a certificate that members and clients share. A nil *tlsFiles represents
// a plaintext cluster.
type tlsFiles struct {
	ca, cert, key string
	issuer        *testcert.Authority
}

func (t *tlsFiles) scheme() string {
	if t == nil {
		return "http"
	}
	return "https"
}

// clientArgs returns the etcd flags that enable mutual TLS for clients.
func (t *tlsFiles) clientArgs() []string {
	return []string{"--cert-file", t.cert, "--key-file", t.key, "--trusted-ca-file", t.ca, "--client-cert-auth"}
}

// peerArgs returns the etcd flags that enable mutual TLS for peers.
func (t *tlsFiles) peerArgs() []string {
	if t == nil {
		return nil
	}
	return []string{
		"--peer-cert-file", t.cert, "--peer-key-file", t.key, "--peer-trusted-ca-file", t.ca, "--peer-client-cert-auth",
	}
}

func (t *tlsFiles) client() (*tls.Config, error) {
	if t == nil {
		return nil, nil
	}
	return transport.TLSInfo{CertFile: t.cert, KeyFile: t.key, TrustedCAFile: t.ca}.ClientConfig()
}

// Certificates writes a CA to dir, along with a certificate for 127.0.0.1 and any additional IP
// addresses. It returns a mutual TLS configuration that both members and clients can use.
func Certificates(dir string, further ...net.IP) (transport.TLSInfo, error) {
	t, err := makeTLS(dir, further...)
	if err != nil {
		return transport.TLSInfo{}, err
	}
	return transport.TLSInfo{CertFile: t.cert, KeyFile: t.key, TrustedCAFile: t.ca, ClientCertAuth: true}, nil
}

// makeTLS writes a new CA to dir, along with a certificate as described at [issue].
func makeTLS(dir string, further ...net.IP) (*tlsFiles, error) {
	return issue(testcert.NewAuthority("raftdv test CA"), dir, further...)
}

// issue writes a certificate for the given addresses to dir. The certificate always includes
// 127.0.0.1, because that is the source address of connections to any loopback address.
func issue(issuer *testcert.Authority, dir string, further ...net.IP) (*tlsFiles, error) {
	hosts := []string{"localhost", "127.0.0.1", "::1"}
	for _, ip := range further {
		hosts = append(hosts, ip.String())
	}

	info, err := issuer.WriteFiles(dir, hosts...)
	if err != nil {
		return nil, err
	}
	return &tlsFiles{ca: info.TrustedCAFile, cert: info.CertFile, key: info.KeyFile, issuer: issuer}, nil
}

// ReissueCertificate gives the member's certificate another period of validity. The cluster must use TLS. Unless the
// member has a host of its own, the other members and the clients use the same file.
func (m *Member) ReissueCertificate(notBefore, notAfter time.Time) error {
	return m.tls.issuer.Reissue(transport.TLSInfo{CertFile: m.tls.cert, KeyFile: m.tls.key}, notBefore, notAfter)
}

// flags returns the TLS flags for etcdctl and raftdv.
func (t *tlsFiles) flags() map[string]string {
	if t == nil {
		return nil
	}
	return map[string]string{"cacert": t.ca, "cert": t.cert, "key": t.key}
}
