package testcert

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

var validFrom = time.Date(1999, time.January, 1, 0, 0, 0, 0, time.UTC)

// An Authority is a certificate authority. It is safe for concurrent use.
type Authority struct {
	// Certificate is the authority's own certificate.
	Certificate *x509.Certificate

	key    crypto.Signer
	parent *Authority // nil for a root
}

// NewAuthority returns a root authority with the given common name and a new key.
func NewAuthority(name string) *Authority { return NewAuthorityWithKey(name, newKey()) }

// NewAuthorityWithKey is like [NewAuthority], but uses the given private key.
func NewAuthorityWithKey(name string, key crypto.Signer) *Authority {
	template := authorityTemplate(name)
	self := &Authority{Certificate: template, key: key}
	return &Authority{Certificate: self.sign(template, key), key: key}
}

// Intermediate returns a new authority whose certificate a has signed.
func (a *Authority) Intermediate(name string) *Authority {
	return a.IntermediateWithKey(name, newKey())
}

// IntermediateWithKey is like [Authority.Intermediate], but gives the new authority the given private key.
func (a *Authority) IntermediateWithKey(name string, key crypto.Signer) *Authority {
	return &Authority{Certificate: a.sign(authorityTemplate(name), key), key: key, parent: a}
}

// Until returns an authority with the same name and key as a, whose certificate expires at the given time.
func (a *Authority) Until(notAfter time.Time) *Authority {
	template := authorityTemplate(a.Certificate.Subject.CommonName)
	template.NotAfter = notAfter
	return &Authority{Certificate: cmp.Or(a.parent, a).sign(template, a.key), key: a.key, parent: a.parent}
}

// Pool returns a new pool that contains only the authority's certificate.
func (a *Authority) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(a.Certificate)
	return pool
}

// A Request describes a certificate for [Authority.IssueRequest].
type Request struct {
	// Hosts lists the subject's IP addresses and DNS names. The first is also its common name.
	Hosts []string
	// Usages lists the extended key usages. The default is client and server authentication.
	Usages []x509.ExtKeyUsage
	// Key is the subject's private key. The default is a new ECDSA P-256 key.
	Key crypto.Signer
	// NotAfter is the end of the certificate's validity. The default is the year 2100.
	NotAfter time.Time
}

// Issue returns a client and server certificate for the given IP addresses and DNS names.
func (a *Authority) Issue(hosts ...string) tls.Certificate {
	return a.IssueRequest(Request{Hosts: hosts})
}

// IssueRequest returns the certificate that r describes. Its chain includes the intermediate
// authorities, but not the root.
func (a *Authority) IssueRequest(r Request) tls.Certificate {
	if r.Key == nil {
		r.Key = newKey()
	}
	if r.Usages == nil {
		r.Usages = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	}

	template := &x509.Certificate{KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: r.Usages, NotAfter: r.NotAfter}
	if len(r.Hosts) > 0 {
		template.Subject.CommonName = r.Hosts[0]
	}
	for _, host := range r.Hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}

	leaf := a.sign(template, r.Key)
	chain := [][]byte{leaf.Raw}
	for issuer := a; issuer.parent != nil; issuer = issuer.parent {
		chain = append(chain, issuer.Certificate.Raw)
	}
	return tls.Certificate{Certificate: chain, PrivateKey: r.Key, Leaf: leaf}
}

// Config issues a certificate for the hosts, and returns a mutual TLS configuration for clients and
// servers that presents it and trusts only the authority.
func (a *Authority) Config(hosts ...string) *tls.Config {
	return &tls.Config{
		Certificates: []tls.Certificate{a.Issue(hosts...)},
		RootCAs:      a.Pool(),
		ClientCAs:    a.Pool(),
		ClientAuth:   tls.RequireAndVerifyClientCert,
	}
}

// WriteFiles is like [Authority.Config], but returns the configuration in etcd's form. It creates
// dir if necessary, and writes ca.pem, cert.pem and key.pem to it.
func (a *Authority) WriteFiles(dir string, hosts ...string) (transport.TLSInfo, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return transport.TLSInfo{}, err
	}

	cert := a.Issue(hosts...)
	key := must(x509.MarshalPKCS8PrivateKey(cert.PrivateKey))
	info := transport.TLSInfo{
		TrustedCAFile:  filepath.Join(dir, "ca.pem"),
		CertFile:       filepath.Join(dir, "cert.pem"),
		KeyFile:        filepath.Join(dir, "key.pem"),
		ClientCertAuth: true,
	}
	return info, errors.Join(
		writePEM(info.TrustedCAFile, "CERTIFICATE", a.Certificate.Raw),
		writePEM(info.CertFile, "CERTIFICATE", cert.Certificate...),
		writePEM(info.KeyFile, "PRIVATE KEY", key),
	)
}

// Files calls [Authority.WriteFiles] with a temporary directory, and ends the test if that fails.
func (a *Authority) Files(tb testing.TB, hosts ...string) transport.TLSInfo {
	tb.Helper()
	info, err := a.WriteFiles(tb.TempDir(), hosts...)
	if err != nil {
		tb.Fatalf("write certificates: %v", err)
	}
	return info
}

// Revoke writes a revocation list with the certificates of the given configurations to a temporary
// file, and returns the file's path.
func (a *Authority) Revoke(tb testing.TB, revoked ...transport.TLSInfo) string {
	tb.Helper()

	list := &x509.RevocationList{Number: big.NewInt(1)}
	for _, info := range revoked {
		leaf := must(tls.LoadX509KeyPair(info.CertFile, info.KeyFile)).Leaf
		entry := x509.RevocationListEntry{SerialNumber: leaf.SerialNumber, RevocationTime: leaf.NotBefore}
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries, entry)
	}

	path := filepath.Join(tb.TempDir(), "revoked.crl")
	der := must(x509.CreateRevocationList(rand.Reader, list, a.Certificate, a.key))
	if err := os.WriteFile(path, der, 0o600); err != nil {
		tb.Fatalf("write the revocation list: %v", err)
	}
	return path
}

// Expire is like [Authority.Reissue] for a validity that has ended a day after it began.
func (a *Authority) Expire(info transport.TLSInfo) error {
	return a.Reissue(info, validFrom, validFrom.AddDate(0, 0, 1))
}

// Reissue replaces the certificate file of a configuration that [Authority.WriteFiles] has returned. The new
// certificate has the same key and subject, and the given period of validity.
func (a *Authority) Reissue(info transport.TLSInfo, notBefore, notAfter time.Time) error {
	pair, err := tls.LoadX509KeyPair(info.CertFile, info.KeyFile)
	if err != nil {
		return err
	}

	leaf := pair.Leaf
	leaf.NotBefore = notBefore
	leaf.NotAfter = notAfter
	pair.Certificate[0] = must(x509.CreateCertificate(rand.Reader, leaf, a.Certificate, leaf.PublicKey, a.key))
	return writePEM(info.CertFile, "CERTIFICATE", pair.Certificate...)
}

// sign completes the template's validity period, and returns it as a certificate for the subject's key.
func (a *Authority) sign(template *x509.Certificate, subject crypto.Signer) *x509.Certificate {
	template.NotBefore = validFrom
	if template.NotAfter.IsZero() {
		template.NotAfter = time.Date(2100, time.January, 1, 0, 0, 0, 0, time.UTC)
	}
	der := must(x509.CreateCertificate(rand.Reader, template, a.Certificate, subject.Public(), a.key))
	return must(x509.ParseCertificate(der))
}

func authorityTemplate(name string) *x509.Certificate {
	return &x509.Certificate{
		Subject:               pkix.Name{CommonName: name},
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
}

func newKey() crypto.Signer {
	return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
}

func writePEM(path, kind string, blocks ...[]byte) error {
	var text []byte
	for _, der := range blocks {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})...)
	}
	return os.WriteFile(path, text, 0o600)
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(fmt.Sprintf("testcert: %v", err))
	}
	return v
}
