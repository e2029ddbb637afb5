package compat

import (
	"crypto/tls"
	"net/http"
	"testing"
	"time"

	etcdtransport "go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testcert"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/transport"
)

// The rafthttp fallback must work when ServerStats and LeaderStats are nil.
func TestServerAndLeaderStatsMayBeNil(t *testing.T) {
	tr := New(&rafthttp.Transport{
		ID:        1,
		URLs:      types.MustNewURLs([]string{"http://127.0.0.1:1"}),
		ClusterID: 1,
		Raft:      new(inbox),
		ErrorC:    make(chan error, 1),
	}, transport.Config{})
	if err := tr.Start(); err != nil {
		t.Fatal(err)
	}
	defer tr.Stop()
	tr.AddPeer(2, []string{"http://127.0.0.1:1"})
	tr.Send([]*raftpb.Message{{Type: raftpb.MsgApp.Enum(), From: new(uint64(1)), To: new(uint64(2))}})
}

// Without peer TLS, etcd's cipher suites apply only to clients.
func TestCipherSuitesRestrictFabricsOnlyWithPeerTLS(t *testing.T) {
	certified := testcert.NewAuthority("peers").Files(t, "127.0.0.1")
	for _, info := range []etcdtransport.TLSInfo{{}, certified} {
		info.CipherSuites = []uint16{tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384}
		server, err := peerServer(&rafthttp.Transport{TLSInfo: info}, new(transport.Config))
		if err != nil {
			t.Fatal(err)
		}
		if unrestricted := len(server.CipherSuites) == 0; unrestricted != info.Empty() {
			t.Errorf("with the certificate %q, the mesh gets the suites %v", info.CertFile, server.CipherSuites)
		}
	}
}

func TestMeshDialsAsOftenAsRafthttp(t *testing.T) {
	server, err := peerServer(&rafthttp.Transport{DialRetryFrequency: 3}, new(transport.Config))
	if err != nil {
		t.Fatal(err)
	}
	if server.DialRate != 3 {
		t.Errorf("DialRate = %v, want 3", server.DialRate)
	}
}

func TestMeshObeysTheDialTimeoutOfRafthttp(t *testing.T) {
	address := peertest.Listen(t, "127.0.0.1:0").Addr().String()
	for timeout, wantSuccess := range map[time.Duration]bool{time.Nanosecond: false, poll.Timeout: true} {
		server, err := peerServer(&rafthttp.Transport{DialTimeout: timeout}, new(transport.Config))
		if err != nil {
			t.Fatal(err)
		}

		conn, err := server.Client.DialContext(t.Context(), "tcp", address)
		if err == nil {
			conn.Close()
		}
		if (err == nil) != wantSuccess {
			t.Errorf("with a timeout of %v, the dial returns %v, want success: %v", timeout, err, wantSuccess)
		}
	}
}

func FuzzVersionHeaders(f *testing.F) {
	f.Add("3.7.0", "3.0.0")
	f.Fuzz(func(_ *testing.T, server, cluster string) {
		_ = checkVersions(http.Header{serverVersionHeader: {server}, clusterVersionHeader: {cluster}})
	})
}
