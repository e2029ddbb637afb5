package raftdv

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/internal/testenv"
	"github.com/raftdv/dv/raftdv/grpcconn"
)

// mutualTLS returns a configuration that accepts only its own new certificate.
func mutualTLS(t *testing.T) *tls.Config {
	info, err := transport.SelfCert(zap.NewNop(), t.TempDir(), []string{"127.0.0.1:0"}, 1, x509.ExtKeyUsageClientAuth)
	must(t, err)
	cert, err := tls.LoadX509KeyPair(info.CertFile, info.KeyFile)
	must(t, err)
	roots := x509.NewCertPool()
	roots.AddCert(cert.Leaf)
	return &tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: roots, ClientCAs: roots, ClientAuth: tls.RequireAndVerifyClientCert}
}

// overTLS connects members with config and the default dialer and fabrics.
func overTLS(config *tls.Config) func(*testMember, *Network) {
	return func(_ *testMember, n *Network) {
		peers := map[uint64]string{}
		for id, url := range n.Peers {
			peers[id] = strings.Replace(url, "http:", "https:", 1)
		}
		n.Peers, n.TLS, n.Dial = peers, config, nil
	}
}

// overGRPC gives each run of a member a gRPC server and client connections, which end with it.
func overGRPC(t *testing.T, config *tls.Config) func(*testMember, *Network) {
	creds := credentials.NewTLS(config)
	reconnect := grpc.WithConnectParams(grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1, MaxDelay: 50 * time.Millisecond},
		MinConnectTimeout: waitTimeout,
	})
	return func(m *testMember, n *Network) {
		var err error
		socket := n.Listener
		if socket == nil {
			socket, err = net.Listen("tcp", strings.TrimPrefix(m.url, "http://"))
			must(t, err)
		}
		clients := map[string]*grpc.ClientConn{}
		for _, url := range n.Peers {
			addr := strings.TrimPrefix(url, "http://")
			clients[addr], err = grpc.NewClient(addr, grpc.WithTransportCredentials(creds), reconnect)
			must(t, err)
		}
		server := grpc.NewServer(grpc.Creds(creds))
		n.Listener = grpcconn.Listen(server)
		n.Dial = grpcconn.Dialer(func(addr string) (grpc.ClientConnInterface, error) { return clients[addr], nil })
		go server.Serve(socket)
		m.onStop = sync.OnceFunc(func() {
			server.Stop()
			for _, cc := range clients {
				cc.Close()
			}
		})
	}
}

func TestClusterFailsOverAndSendsSnapshotOnEveryNetwork(t *testing.T) {
	config := mutualTLS(t)
	for name, connect := range map[string]func(*testing.T) func(*testMember, *Network){
		"mutual TLS": func(*testing.T) func(*testMember, *Network) { return overTLS(config) },
		"gRPC":       func(t *testing.T) func(*testMember, *Network) { return overGRPC(t, config) },
	} {
		t.Run(name, func(t *testing.T) {
			// Without the detection of the exit, the next write would take at least SuspectAfter.
			const limit, suspectAfter = 400 * time.Millisecond, 600 * time.Millisecond
			var c *testCluster
			testenv.RetryTiming(t, waitTimeout, func() []string {
				c = startClusterOn(t, 3, Config{Audit: true, SuspectAfter: suspectAfter}, connect(t))
				began := time.Now()
				c.members[1].stop()
				c.write(2, "after")
				took := time.Since(began)
				if t.Logf("the next write took %v", took); took > limit {
					return []string{fmt.Sprintf("failover took %v, want at most %v", took, limit)}
				}
				return nil
			})

			large := strings.Repeat("x", 5<<20) // gRPC's default limit for a message is 4 MiB.
			c.write(3, large)
			c.write(2, "compacted")
			c.waitApplied("compacted")
			c.members[2].compact(t)
			c.members[3].compact(t)
			m := c.members[1]
			c.run(m, RestartNode)
			c.waitApplied("compacted")
			c.write(1, "last")
			c.waitApplied("last")
			m.mu.Lock()
			snapshots := m.snapshots
			m.mu.Unlock()
			if snapshots != 1 || m.count("after") != 1 || m.count(large) != 1 {
				t.Errorf("member 1 loaded %d snapshots, want one that contains each missed write once", snapshots)
			}
			must(t, m.ReadIndex(t.Context(), []byte("r")))
			m.awaitRead(t, "r")
		})
	}
}

// Member 4 knows the cluster ID and accepts any server. Only its certificate differs.
func TestMutualTLSKeepsOutUnknownMemberWithoutCertificate(t *testing.T) {
	config, other := mutualTLS(t), mutualTLS(t)
	other.InsecureSkipVerify = true
	for _, trusted := range []bool{false, true} {
		c := startClusterOn(t, 1, Config{}, overTLS(config))
		if !trusted {
			c.connect = overTLS(other)
		}
		m := c.newMember(4)
		m.peers = c.urls()
		c.run(m, RestartNode)
		eventually(t, "member 1 has handled a dial", func() bool { p := m.State().Peers[0]; return p.DialError != "" || p.Direct })
		if got := len(c.members[1].State().Peers) > 0; got != trusted {
			t.Errorf("trusted certificate = %v: member 4 became a peer: %v", trusted, got)
		}
	}
}
