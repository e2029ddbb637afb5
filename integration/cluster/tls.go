package cluster

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	crand "crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// certValid is the validity period of the certificates, and thus the maximum lifetime of a TLS
// cluster.
const certValid = 24 * time.Hour

// tlsFiles holds a CA and a certificate that members and clients share. A nil *tlsFiles represents
// a plaintext cluster.
type tlsFiles struct {
	ca, cert, key string
	issuer        *x509.Certificate
	issuerKey     *ecdsa.PrivateKey
}

func (t *tlsFiles) scheme() string {
	if t == nil {
		return "http"
	}
	return "https"
}

// args returns the etcd flags that enable mutual TLS for peers and clients.
func (t *tlsFiles) args() []string {
	if t == nil {
		return nil
	}
	return []string{
		"--cert-file", t.cert, "--key-file", t.key, "--trusted-ca-file", t.ca, "--client-cert-auth",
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

// makeTLS writes a CA to dir, along with a certificate for 127.0.0.1 and any additional IP
// addresses.
func makeTLS(dir string, further ...net.IP) (*tlsFiles, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	caKey, err := ecdsa.GenerateKey(elliptic.P256(), crand.Reader)
	if err != nil {
		return nil, err
	}
	ca := template("raftdv test CA")
	ca.IsCA, ca.BasicConstraintsValid, ca.KeyUsage = true, true, x509.KeyUsageCertSign
	der, err := x509.CreateCertificate(crand.Reader, ca, ca, caKey.Public(), caKey)
	if err != nil {
		return nil, err
	}
	t := tlsFiles{ca: filepath.Join(dir, "ca.pem"), issuer: ca, issuerKey: caKey}
	if err := writePEM(t.ca, "CERTIFICATE", der); err != nil {
		return nil, err
	}
	return t.issue("", further...)
}

// issue writes another certificate to the CA's directory, in files whose names start with prefix.
// The certificate always includes 127.0.0.1, because that is the source address of connections to
// any loopback address.
func (t tlsFiles) issue(prefix string, further ...net.IP) (*tlsFiles, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), crand.Reader)
	if err != nil {
		return nil, err
	}
	leaf := template("raftdv test member")
	leaf.KeyUsage = x509.KeyUsageDigitalSignature
	leaf.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	leaf.IPAddresses = append([]net.IP{net.IPv4(127, 0, 0, 1), net.IPv6loopback}, further...)
	leaf.DNSNames = []string{"localhost"}
	leafDER, err := x509.CreateCertificate(crand.Reader, leaf, t.issuer, key.Public(), t.issuerKey)
	if err != nil {
		return nil, err
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	dir := filepath.Dir(t.ca)
	t.cert, t.key = filepath.Join(dir, prefix+"cert.pem"), filepath.Join(dir, prefix+"key.pem")
	return &t, errors.Join(writePEM(t.cert, "CERTIFICATE", leafDER), writePEM(t.key, "PRIVATE KEY", keyDER))
}

func writePEM(path, kind string, der []byte) error {
	return os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600)
}

func template(name string) *x509.Certificate {
	return &x509.Certificate{
		Subject:   pkix.Name{CommonName: name},
		NotBefore: time.Now().Add(-time.Hour),
		NotAfter:  time.Now().Add(certValid),
	}
}

// flags returns the TLS flags for etcdctl and raftdv.
func (t *tlsFiles) flags() map[string]string {
	if t == nil {
		return nil
	}
	return map[string]string{"cacert": t.ca, "cert": t.cert, "key": t.key}
}
