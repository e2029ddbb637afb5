package hooks

import (
	"net/url"
	"path/filepath"
	"slices"
	"testing"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/server/v3/config"

	"github.com/raftdv/dv/internal/dev/testcert"
	"github.com/raftdv/dv/raftdv/etcdhook"
)

func TestOnlyCertificatesThatAreVerifiedAreWatched(t *testing.T) {
	dir := t.TempDir()
	automatic, err := transport.SelfCert(zap.NewNop(), filepath.Join(dir, "fixtures", "peer"), []string{"localhost:2380"}, 1)
	if err != nil {
		t.Fatal(err)
	}
	files := testcert.NewAuthority("ca").Files(t, "localhost")
	plain := []url.URL{{Scheme: "http"}}
	secure := []url.URL{{Scheme: "http"}, {Scheme: "https"}}

	for name, tc := range map[string]struct {
		peer                 transport.TLSInfo
		forClients, forPeers []url.URL
		want                 []string
	}{
		"plain URLs":      {files, plain, plain, nil},
		"TLS for clients": {files, secure, plain, []string{"cert-file", "trusted-ca-file"}},
		"TLS for peers":   {files, plain, secure, []string{"peer-cert-file", "peer-trusted-ca-file"}},
		"--peer-auto-tls": {automatic, plain, secure, nil},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMember(t, etcdhook.Settings{}, config.ServerConfig{DataDir: dir, PeerTLSInfo: tc.peer})
			m.WatchCertificates(files, tc.forClients, tc.forPeers)

			var got []string
			for _, c := range m.transport.Config.Certificates() {
				got = append(got, c.Flag)
			}
			if !slices.Equal(got, tc.want) {
				t.Errorf("the files of %q are watched, want %q", got, tc.want)
			}
		})
	}
}
