package transport

import (
	"crypto/tls"
	"strings"
	"testing"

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
