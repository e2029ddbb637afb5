package raftdv

import (
	"crypto/tls"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testcert"
	"github.com/raftdv/dv/raftdv/grpcconn"
)

// mutualTLS returns a configuration that accepts only its own new certificate.
func mutualTLS() *tls.Config {
	return testcert.NewAuthority("members").Config("127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.4")
}

// overTLS connects members with config.
func overTLS(config *tls.Config) func(*testMember, *mesh.Config) {
	return func(_ *testMember, n *mesh.Config) {
		peers := map[fabric.MemberID]string{}
		for id, url := range n.Peers {
			peers[id] = strings.Replace(url, "http:", "https:", 1)
		}
		n.Peers = peers
		n.TLS = config
	}
}

// overGRPC gives each run of a member a gRPC server and client connections, which end with it.
func overGRPC(c *testCluster, config *tls.Config, opts ...grpc.ServerOption) func(*testMember, *mesh.Config) {
	creds := credentials.NewTLS(config)
	reconnect := grpc.WithConnectParams(grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1, MaxDelay: 50 * time.Millisecond},
		MinConnectTimeout: poll.Timeout,
	})
	return func(m *testMember, n *mesh.Config) {
		socket := n.Listener
		clients := map[string]*grpc.ClientConn{}
		for _, url := range n.Peers {
			addr := strings.TrimPrefix(url, "http://")
			cc, err := grpc.NewClient("passthrough:///"+addr,
				grpc.WithContextDialer(m.dial), grpc.WithTransportCredentials(creds), reconnect)
			must(c.t, err)
			clients[addr] = cc
		}
		server := grpc.NewServer(append(opts, grpc.Creds(creds))...)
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
	// Without the detection of the exit, the next write would take at least SuspectAfter.
	const limit, suspectAfter = 400 * time.Millisecond, 600 * time.Millisecond

	for name, configure := range map[string]func(*testCluster){
		"mutual TLS": func(c *testCluster) { c.connect = overTLS(mutualTLS()) },
		"gRPC":       func(c *testCluster) { c.connect = overGRPC(c, mutualTLS()) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, Config{Audit: true, SuspectAfter: suspectAfter})
				configure(c)
				c.start(3)

				began := time.Now()
				c.members[1].stop()
				c.write(2, "after")
				if took := time.Since(began); took > limit {
					t.Errorf("failover took %v, want at most %v", took, limit)
				}

				checkRecoveryFromSnapshot(t, c)
			})
		})
	}
}

func TestMaxConnectionAgeOfGRPCCausesNoElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		age := keepalive.ServerParameters{MaxConnectionAge: time.Second, MaxConnectionAgeGrace: time.Second}
		c := newCluster(t, Config{})
		c.connect = overGRPC(c, mutualTLS(), grpc.KeepaliveParams(age))
		c.start(3)
		before := c.members[1].Status().GetTerm()

		var slowest time.Duration
		for i := range uint64(36) {
			began := time.Now()
			c.write(1+i%3, fmt.Sprint(i))
			slowest = max(slowest, time.Since(began))
			time.Sleep(100 * time.Millisecond)
		}

		if after := c.members[1].Status().GetTerm(); after != before || slowest > 50*time.Millisecond {
			t.Errorf("the term went from %d to %d, and the slowest write took %v", before, after, slowest)
		}
	})
}

// checkRecoveryFromSnapshot restarts member 1, which has missed the write "after", and checks that
// the member catches up from one large snapshot.
func checkRecoveryFromSnapshot(t *testing.T, c *testCluster) {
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
}

// Member 4 knows the cluster ID and accepts member 1. Only its certificate differs.
func TestMutualTLSKeepsOutUnknownMemberWithoutCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		config, other := mutualTLS(), mutualTLS()
		other.RootCAs = config.RootCAs
		for _, trusted := range []bool{false, true} {
			c := newCluster(t, Config{})
			c.connect = overTLS(config)
			c.start(1)

			if !trusted {
				c.connect = overTLS(other)
			}
			m := c.newMember(4)
			m.peers = c.urls()
			c.run(m, RestartNode)
			poll.Until(t, "member 1 has handled a dial", func() bool {
				p := m.State().Peers[0]
				return p.DialError != "" || p.Direct
			})
			if got := len(c.members[1].State().Peers) > 0; got != trusted {
				t.Errorf("trusted certificate = %v: member 4 became a peer: %v", trusted, got)
			}
		}
	})
}
