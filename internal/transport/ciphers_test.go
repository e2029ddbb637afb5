package transport

import (
	"crypto/tls"
	"strings"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/fabric/mesh"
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

	if got := nodes[0].dv.State().Fabrics[0]; !strings.Contains(got.Error, "configured cipher suites") {
		t.Fatalf("fabric = %+v, want udp with an error about the cipher suites", got)
	}
	onRoute(t, mesh.FabricStream, nodes...)
	deliverOnce(t, nodes[0], nodes[1])
}

// Without peer TLS, etcd's cipher suites apply only to clients.
func TestCipherSuitesRestrictFabricsOnlyWithPeerTLS(t *testing.T) {
	for _, info := range []transport.TLSInfo{{}, testTLS(t)} {
		info.CipherSuites = []uint16{tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384}
		tr := &Transport{TLSInfo: info}
		tr.assemble()

		server, err := tr.peerServer()
		if err != nil {
			t.Fatal(err)
		}
		if unrestricted := len(server.CipherSuites) == 0; unrestricted != info.Empty() {
			t.Errorf("with the certificate %q, the mesh gets the suites %v", info.CertFile, server.CipherSuites)
		}
	}
}
