package bootstrap

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// hostTLS creates a CA and one certificate per address that is valid only for that address, as in a
// cluster on separate hosts.
func hostTLS(t *testing.T, addrs ...string) (infos []transport.TLSInfo) {
	t.Helper()
	dir := t.TempDir()
	write := func(name, kind string, der []byte) string {
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ca := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "ca"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	caKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(err)
	der, err := x509.CreateCertificate(rand.Reader, ca, ca, &caKey.PublicKey, caKey)
	check(err)
	trusted := write("ca.pem", "CERTIFICATE", der)
	for i, addr := range addrs {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		check(err)
		c := &x509.Certificate{
			SerialNumber: big.NewInt(int64(i + 2)), Subject: pkix.Name{CommonName: addr}, NotBefore: ca.NotBefore, NotAfter: ca.NotAfter,
			KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
			IPAddresses: []net.IP{net.ParseIP(addr)},
		}
		der, err := x509.CreateCertificate(rand.Reader, c, ca, &key.PublicKey, caKey)
		check(err)
		keyDER, err := x509.MarshalPKCS8PrivateKey(key)
		check(err)
		infos = append(infos, transport.TLSInfo{
			CertFile: write(addr+".pem", "CERTIFICATE", der), KeyFile: write(addr+".key", "PRIVATE KEY", keyDER),
			TrustedCAFile: trusted, ClientCertAuth: true, LocalAddr: addr,
		})
	}
	return infos
}

// amongHosts starts three connected members, each with its own address and a certificate for only
// that address.
func amongHosts(t *testing.T, skipSAN bool) (a, b, c *member) {
	t.Helper()
	addrs := []string{"127.0.0.11", "127.0.0.12", "127.0.0.13"}
	all := make([]options, len(addrs))
	for i, info := range hostTLS(t, addrs...) {
		info.SkipClientSANVerify = skipSAN
		all[i] = options{tls: info, addr: addrs[i] + ":0"}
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
	eventually(t, "the closed connection is released", func() bool { return b.RelayStats().Open == maxRelayConnsEach-1 })
	b.Stop()
	if n := b.RelayStats().Open; n != 0 {
		t.Errorf("%d connections are still open after Stop", n)
	}
}
