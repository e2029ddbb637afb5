package transport

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

// directMarker is a fake round tripper for direct connections to a peer URL. It responds with
// directStatus, so that a test can tell that a request went this way.
type directMarker struct{}

const directStatus = http.StatusTeapot

func (directMarker) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: directStatus, Body: http.NoBody}, nil
}

// request sends a GET with an Authorization header from a to b's URL.
func request(t *testing.T, a, b *node, path string, direct http.RoundTripper) (status int, body []byte) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, a.dv.peer(b.id).links.URLs()[0]+path, strings.NewReader("body"))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Authorization", "token")
	resp, err := a.dv.RoundTripper(direct).RoundTrip(req)
	if err != nil {
		t.Fatalf("request from %s to %s: %v", a.id, b.id, err)
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(resp.Body); err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, body
}

// requestArrives checks that a's requests reach b's handler intact without a direct connection,
// including a request whose response does not fit into one frame.
func requestArrives(t *testing.T, a, b *node) {
	t.Helper()
	padding := bytes.Repeat([]byte("0123456"), 160_000)
	b.dv.HandleRequests(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.WriteHeader(http.StatusAccepted)
		fmt.Fprintf(w, "%s %s %s", r.URL.Path, r.Header.Get("Authorization"), body)
		if r.URL.Path == "/large" {
			w.Write(padding)
		}
	}))
	for path, want := range map[string]string{"/small": "/small token body", "/large": "/large token body" + string(padding)} {
		var status int
		var body []byte
		poll.Until(t, "the request travels as frames", func() bool {
			status, body = request(t, a, b, path, directMarker{})
			return status != directStatus
		})
		if status != http.StatusAccepted || string(body) != want {
			t.Errorf("%s: got status %d and %d bytes: %.40q", path, status, len(body), body)
		}
	}
}

func TestPeerHTTPRequestsArriveOverEveryFabric(t *testing.T) {
	for name, config := range map[string]Config{
		mesh.FabricUDP:    {},
		mesh.FabricStream: {Network: mesh.Config{Fabrics: []string{mesh.FabricStream}}},
		mesh.FabricShm:    withShm(t),
	} {
		t.Run(name, func(t *testing.T) {
			nodes := startNodes(t, nodeOptions{config: config}, nodeOptions{config: config})
			onRoute(t, name, nodes...)
			requestArrives(t, nodes[0], nodes[1])
			if series := `raftdv_http_requests_total{form="frame",local="1",peer="2"} `; !strings.Contains(peertest.Scrape(t), series) ||
				strings.Contains(peertest.Scrape(t), series+"0\n") {
				t.Errorf("%s has not counted the requests", series)
			}
		})
	}
}

func TestRequestsToUnmodifiedEtcdAndOtherURLsUsePlainHTTP(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{}, nodeOptions{stock: true}, nodeOptions{})
		a := nodes[0]
		poll.Until(t, "the peer is known to be stock", a.dv.peer(2).isStock)
		if status, _ := request(t, a, nodes[1], "/leases", directMarker{}); status != directStatus {
			t.Errorf("stock peer: got status %d", status)
		}
		requestArrives(t, a, nodes[2])
		req := &http.Request{URL: &a.dv.URLs[0]}
		if resp, err := a.dv.RoundTripper(directMarker{}).RoundTrip(req); err != nil || resp.StatusCode != directStatus {
			t.Errorf("own URL: got %v, %v", resp, err)
		}
	})
}

func TestPeerHTTPRequestsCrossSeveralRelays(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		w := startProxied(t, 5, nil)
		for i, a := range w.nodes {
			for _, b := range w.nodes[min(i+2, len(w.nodes)):] { // only neighbors stay linked
				w.cut(a, b, true)
			}
		}
		first, last := w.nodes[0], w.nodes[4]
		w.onRoute(t, first, last, mesh.FabricRelay)
		requestArrives(t, first, last)
	})
}
