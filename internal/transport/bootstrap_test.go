package transport

import (
	"bufio"
	"crypto/ecdh"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/network"
)

// dialRaw opens a control stream to n without a transport, claiming to be member from. It calls
// change to let the test modify the hello message, and returns the response and the connection.
func dialRaw(
	t *testing.T, n *node, from types.ID, header http.Header, change func(hello map[string]any),
) (*http.Response, net.Conn) {
	t.Helper()
	priv, err := ecdh.P256().GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	h := map[string]any{
		"cluster":     testCluster,
		"from":        from,
		"to":          n.id,
		"incarnation": 1,
		"instance":    make([]byte, 16),
		"wire_min":    network.WireMin,
		"wire_max":    network.WireMax,
		"features":    allFeatures,
		"key":         priv.PublicKey().Bytes(),
	}
	change(h)
	text, err := json.Marshal(h)
	if err != nil {
		t.Fatal(err)
	}

	body := strings.NewReader("raftdv\n")
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, n.url+network.Path, body)
	if err != nil {
		t.Fatal(err)
	}
	for k, v := range map[string]string{
		"Connection":            "Upgrade",
		"Upgrade":               "raftdv",
		"X-Server-From":         from.String(),
		"X-Server-Version":      version.Version,
		"X-Min-Cluster-Version": version.MinClusterVersion,
		"X-Etcd-Cluster-ID":     types.ID(testCluster).String(),
		"X-Raft-To":             n.id.String(),
		"X-Dv-Hello":            base64.StdEncoding.EncodeToString(text),
	} {
		req.Header.Set(k, v)
	}
	maps.Copy(req.Header, header)

	conn, err := peertest.Dial(t.Context(), n.listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if err := req.Write(conn); err != nil {
		t.Fatal(err)
	}

	conn.SetReadDeadline(time.Now().Add(poll.Timeout))
	resp, err := http.ReadResponse(bufio.NewReader(conn), req)
	if err != nil {
		t.Fatal(err)
	}
	return resp, conn
}

// asNewer returns a function for dialRaw that makes the hello message claim a higher incarnation
// than n's, as if n had restarted.
func asNewer(n *node) func(map[string]any) {
	return func(hello map[string]any) { hello["incarnation"] = n.dv.incarnation + 1 }
}

// authenticated reports whether a has verified that b owns its peer URL.
func authenticated(a, b *node) bool { return a.dv.peer(b.id).links.State().Authenticated }

// A dialer that uses a member's ID but does not own its peer URL must not replace that member's
// control stream.
func TestImpostorCannotReplaceControlStream(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{})
		onRoute(t, mesh.FabricStream, nodes...)
		a, b := nodes[0], nodes[1]
		poll.Until(t, "b's stream is authenticated", func() bool { return authenticated(a, b) })
		if resp, _ := dialRaw(t, a, b.id, nil, asNewer(b)); resp.StatusCode != http.StatusConflict {
			t.Errorf("the impostor's dial returned %s, want 409", resp.Status)
		}
		exchange(t, nodes)
	})
}

// By default the udp fabric binds the same address as the peer listener.
func TestUDPBindsPeerListenerAddress(t *testing.T) {
	t.Parallel()

	n := newNode(t, 1, nodeOptions{})
	_, port, err := net.SplitHostPort(n.listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	n.start(t, nodeOptions{config: Config{PeerListeners: []string{":" + port}}})
	t.Cleanup(n.stop)
	got := n.dv.ports.list[0].Port.(interface{ LocalAddr() netip.AddrPort }).LocalAddr()
	if !got.Addr().IsUnspecified() || strconv.Itoa(int(got.Port())) != port {
		t.Errorf("bound %s, want port %s of all addresses", got, port)
	}
}

// A member behind a proxy or a port mapping offers udp only if its udp address is configured.
func TestMemberBehindProxyOffersUDPOnlyIfConfigured(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct {
		config Config
		want   string
	}{
		"default address": {Config{PeerListeners: []string{"127.0.0.1:1"}}, mesh.FabricStream},
		"ListenUDP set":   {Config{Network: mesh.Config{ListenUDP: "127.0.0.1:0"}, PeerListeners: []string{"127.0.0.1:1"}}, mesh.FabricUDP},
	} {
		t.Run(name, func(t *testing.T) {
			nodes := startNodes(t, nodeOptions{config: c.config}, nodeOptions{})
			onRoute(t, c.want, nodes...)
			if err := nodes[0].dv.ports.list[0].Err; (err != nil) != (c.want == mesh.FabricStream) {
				t.Errorf("udp open error = %v, want one only if udp is unused", err)
			}
		})
	}
}

// A released feature bit must keep its meaning forever. A change to the wire format needs a new bit, or
// members of different releases would reject each other's messages during an upgrade.
func TestFeatureBitsAreStable(t *testing.T) {
	want := []string{
		"row-acks", "snapshots", "elections", "relays", "authenticated-posts", "proposals", "quorum-reads", "rollback",
		"early-commit", "confirmations", "requests", "attempts", "ordered", "strict-audit", "audit", "signs-entries",
		"early-answers",
	}
	if got := describeFeatures(allFeatures); allFeatures != 0x1ffff || !slices.Equal(got, want) {
		t.Errorf("features are %b, named %v, want %v", allFeatures, got, want)
	}
}

func TestDialerWithIncompatibleEtcdOrAnotherProtocolIsRefused(t *testing.T) {
	for name, c := range map[string]struct {
		header   http.Header
		protocol string
		want     string // empty if the dial is accepted
	}{
		"old etcd":         {header: http.Header{"X-Server-Version": {"2.3.0"}}, want: "incompatible version"},
		"newer cluster":    {header: http.Header{"X-Min-Cluster-Version": {"99.0.0"}}, want: "incompatible version"},
		"no version":       {header: http.Header{"X-Server-Version": nil}, want: "X-Server-Version"},
		"another protocol": {protocol: "ordered", want: "different protocols"},
		"same protocol":    {protocol: "raft"},
		"no protocol":      {},
	} {
		peertest.RunVirtual(t, name, func(t *testing.T) {
			n := startUnconnected(t, nodeOptions{})[0]
			n.tr.AddPeer(2, nowhere)

			resp, _ := dialRaw(t, n, 2, c.header, func(hello map[string]any) { hello["protocol"] = c.protocol })
			text, _ := io.ReadAll(resp.Body)
			status := http.StatusPreconditionFailed
			if c.want == "" {
				status = http.StatusSwitchingProtocols
			}
			if resp.StatusCode != status || !strings.Contains(string(text), c.want) {
				t.Errorf("got %s %q, want %d with %q", resp.Status, text, status, c.want)
			}
			if got := resp.Header.Get("X-Server-Version"); got != version.Version {
				t.Errorf("the response has the version %q, want %q", got, version.Version)
			}
		})
	}
}
