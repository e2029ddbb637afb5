package sidecar

import (
	"context"
	"net"
	"testing"

	"go.uber.org/zap"
	logs "go.uber.org/zap/zaptest/observer"
)

// A service mesh does not protect the sidecars' UDP port, so the operator must be warned if it is
// unauthenticated.
func TestRunWarnsWithoutPeerCertificate(t *testing.T) {
	for cert, want := range map[string]int{"": 1, "/etc/etcd/peer.crt": 0} {
		free, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
		if err != nil {
			t.Fatal(err)
		}
		free.Close()
		core, logged := logs.New(zap.WarnLevel)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		s := Settings{"listen-peer-urls": "http://127.0.0.1:1", "peer-cert-file": cert}
		if err := Run(ctx, Config{Settings: s, Port: free.LocalAddr().(*net.UDPAddr).Port, Logger: zap.New(core)}); err != nil {
			t.Fatal(err)
		}
		if got := logged.FilterMessageSnippet("cannot authenticate each other").Len(); got != want {
			t.Errorf("peer certificate %q: %d warnings, want %d", cert, got, want)
		}
	}
}
