package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testcert"
	"github.com/raftdv/dv/internal/dev/testlog"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

// A memberNetwork holds the arguments of Open that differ between members.
type memberNetwork struct {
	mesh.Config
	dir string
}

// listenAll returns the networks of members 1 to n, which listen on loopback.
func listenAll(t *testing.T, scheme string, n int) []memberNetwork {
	t.Helper()
	networks, peers := make([]memberNetwork, n), map[fabric.MemberID]string{}
	for i := range networks {
		l := peertest.Listen(t, "127.0.0.1:0")
		peers[fabric.MemberID(i+1)] = scheme + "://" + l.Addr().String()
		networks[i].dir = t.TempDir()
		networks[i].Config = mesh.Config{ClusterID: testCluster, Peers: peers, Listener: l, Logger: testlog.Slog(t, slog.LevelWarn)}
		if peertest.Memory() != nil {
			networks[i].Dial = peertest.Memory().Dial
		}
	}
	return networks
}

// openAll opens members 1 to len(networks).
func openAll(t *testing.T, cfg Config, networks []memberNetwork) (nodes []*node) {
	t.Helper()
	cfg.skipWarmUp = true
	for i, network := range networks {
		cfg.Network = network.Config
		if peertest.Memory() == nil {
			cfg = withTestDefaults(cfg)
		}
		n := &node{id: types.ID(i + 1), raft: newRecorder(), errorC: make(chan error, 1)}
		var err error
		if n.dv, err = Open(fabric.MemberID(n.id), network.dir, cfg, n.raft, n.errorC); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(n.dv.Stop)
		nodes = append(nodes, n)
	}
	return nodes
}

// deliverOnce sends a heartbeat from a to b and waits until it arrives.
func deliverOnce(t *testing.T, a, b *node) {
	t.Helper()
	a.dv.Send([]*raftpb.Message{beatMsg(a.id, b.id, termLedBy(a.id, 0))})
	b.raft.wait(t, "the heartbeat arrives", func() bool {
		return b.raft.has(func(m *raftpb.Message) bool { return m.GetFrom() == uint64(a.id) })
	})
}

func TestOpenUsesUDPByDefault(t *testing.T) {
	t.Parallel()

	nodes := openAll(t, Config{}, listenAll(t, "http", 2))
	onRoute(t, mesh.FabricUDP, nodes...)
	deliverOnce(t, nodes[0], nodes[1])
}

// mutualTLS returns a configuration that accepts only its own new certificate.
func mutualTLS() *tls.Config {
	config := testcert.NewAuthority("peers").Config("localhost")
	config.ServerName = "localhost"
	config.NextProtos = []string{"h2"}
	return config
}

// The URLs name hosts that only Dial knows, and members 1 and 2 cannot dial each other.
func TestOpenUsesDialAndTLSForDirectAndRelayedConnections(t *testing.T) {
	for scheme, config := range map[string]*tls.Config{"http": nil, "https": mutualTLS()} {
		peertest.RunVirtual(t, scheme, func(t *testing.T) {
			networks, addrs := listenAll(t, scheme, 3), map[string]string{}
			for i := range networks {
				n, name := &networks[i], fmt.Sprintf("m%d.invalid:1", i+1)
				addrs[name], n.Peers[fabric.MemberID(i+1)], n.TLS = n.Listener.Addr().String(), scheme+"://"+name, config
				n.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
					if i != 2 && addr != "m3.invalid:1" {
						return nil, errRefusedByTest
					}
					return peertest.Dial(ctx, addrs[addr])
				}
			}
			nodes := openAll(t, Config{Members: votersOf(1, 2, 3), Audit: true}, networks)
			onRoute(t, mesh.FabricStream, nodes[0], nodes[2])
			onRoute(t, mesh.FabricRelay, nodes[0], nodes[1])
			deliverOnce(t, nodes[0], nodes[1])
			poll.Until(t, "the state shows whether TLS is used", func() bool {
				s := nodes[2].dv.State()
				return s.Peers[0].TLS == (config != nil) && s.Audit.Certified == (config != nil)
			})
		})
	}
}

func TestOpenRejectsPeerWithUnknownCertificate(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		networks := listenAll(t, "https", 2)
		networks[0].TLS, networks[1].TLS = mutualTLS(), mutualTLS()
		networks[1].TLS.InsecureSkipVerify = true // Member 1's listener must reject it.
		nodes := openAll(t, Config{}, networks)
		for _, n := range nodes {
			poll.Until(t, "the dial fails because of TLS", func() bool {
				return strings.Contains(n.dv.State().Peers[0].DialError, "tls:")
			})
		}
	})
}

func TestOpenKeepsStateInDirAndStopClosesListener(t *testing.T) {
	n := listenAll(t, "http", 1)[0]
	first := openAll(t, Config{}, []memberNetwork{n})[0]
	first.dv.Stop()
	if _, err := n.Listener.Accept(); !errors.Is(err, net.ErrClosed) || len(first.errorC) > 0 {
		t.Errorf("after Stop, Accept() = %v and %d errors were reported, want net.ErrClosed and none", err, len(first.errorC))
	}
	if _, err := os.Stat(filepath.Join(n.dir, "dv-incarnation")); err != nil {
		t.Error(err)
	}
	n.Listener = nil
	if second := openAll(t, Config{}, []memberNetwork{n})[0]; second.dv.incarnation <= first.dv.incarnation {
		t.Errorf("the incarnation went from %d to %d, want an increase", first.dv.incarnation, second.dv.incarnation)
	}
}

func TestOpenListsEveryProblemAndClosesListener(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		n := listenAll(t, "http", 1)[0]
		n.Peers = map[fabric.MemberID]string{0: "http://a:1", 2: "https://a:2", 3: "a:3"}
		_, err := Open(1, n.dir, Config{Network: n.Config}, newRecorder(), nil)
		for _, want := range []string{"no URL for this member", "the ID 0", "Peers[2]", "Peers[3]"} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("Open() = %v, want an error with %q", err, want)
			}
		}
		if _, err := n.Listener.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Accept() = %v, want net.ErrClosed", err)
		}
	})
}

func TestOnlyTransportWithFallbackExportsEtcdMetrics(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		const urls = "http://127.0.0.1:1"
		openAll(t, Config{}, listenAll(t, "http", 1))[0].dv.AddPeer(0xe7c1, []string{urls})
		startUnconnected(t, nodeOptions{})[0].dv.AddPeer(0xe7c2, []string{urls})
		text := peertest.Scrape(t)
		for peer, want := range map[string]bool{"e7c1": false, "e7c2": true} {
			if got := strings.Contains(text, `etcd_network_peer_sent_bytes_total{To="`+peer+`"}`); got != want {
				t.Errorf("peer %s has an etcd_network series: %v, want %v", peer, got, want)
			}
		}
	})
}

func TestOpenClosesConnectionsThatAreIdleOrWithholdTheirBody(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		networks := listenAll(t, "http", 1)
		openAll(t, Config{}, networks)

		for _, length := range []int{0, 1} {
			conn, err := peertest.Dial(t.Context(), networks[0].Listener.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			conn.SetDeadline(time.Now().Add(time.Minute))

			fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: m\r\nContent-Length: %d\r\n\r\n", length)
			if _, err := io.ReadAll(conn); err != nil {
				t.Errorf("with a body of %d bytes, the member kept the connection: %v", length, err)
			}
			conn.Close()
		}
	})
}

// A file that has been renamed would no longer be found after an upgrade.
func TestOpenKeepsTheReleasedFileNames(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		networks := listenAll(t, "http", 1)
		cfg := &openAll(t, Config{}, networks)[0].dv.Config

		for name, got := range map[string]string{
			"dv-incarnation": cfg.IncarnationFile,
			"dv-peers":       cfg.PeerPositionsFile,
			"dv-view":        cfg.ViewFile,
			"dv-evidence":    cfg.EvidenceDir,
		} {
			if want := filepath.Join(networks[0].dir, name); got != want {
				t.Errorf("got the path %s, want %s", got, want)
			}
		}
	})
}
