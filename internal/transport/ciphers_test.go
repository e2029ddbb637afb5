package transport

import (
	"crypto/tls"
	"errors"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

func TestStreamIsUsedIfCipherSuitesExcludeTheCipherOfUDP(t *testing.T) {
	t.Parallel()

	policy := mutualTLS()
	policy.MaxVersion = tls.VersionTLS12
	policy.CipherSuites = []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384}

	// The policy of one member is enough.
	networks := listenAll(t, "https", 2)
	networks[0].TLS = policy
	networks[1].TLS = policy.Clone()
	networks[1].TLS.CipherSuites = nil
	nodes := openAll(t, Config{}, networks)

	if got := nodes[0].dv.State().Fabrics[0]; got.Error != errCipherPolicy.Error() {
		t.Fatalf("fabric = %+v, want udp with the error %q", got, errCipherPolicy)
	}
	onRoute(t, mesh.FabricStream, nodes...)
	deliverOnce(t, nodes[0], nodes[1])
}

func TestCipherSuitesRestrictOnlyFabricsThatEncrypt(t *testing.T) {
	const (
		aes128 = tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
		aes256 = tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
		cbc    = tls.TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA
	)
	for _, c := range []struct {
		fabric, cert string
		suites       []uint16
		want         error
	}{
		{fabric: mesh.FabricUDP, cert: "cert"},
		{fabric: mesh.FabricUDP, cert: "cert", suites: []uint16{aes256, aes128}},
		{fabric: mesh.FabricUDP, cert: "cert", suites: []uint16{aes256, cbc}, want: errCipherPolicy},
		{fabric: mesh.FabricVerbs, cert: "cert", suites: []uint16{aes256}, want: errCipherPolicy},
		{fabric: mesh.FabricShm, cert: "cert", suites: []uint16{aes256}},
		{fabric: mesh.FabricUDP, suites: []uint16{aes256}}, // The suites apply only to clients.
	} {
		tr := &Transport{TLSInfo: transport.TLSInfo{CertFile: c.cert, CipherSuites: c.suites}}
		if err := checkCipher(c.fabric, tr.cipherSuites()); !errors.Is(err, c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
