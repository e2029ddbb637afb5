package main

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/raftdv/dv/internal/testlog"
	"github.com/raftdv/dv/raftdv"
)

const waitTimeout = 30 * time.Second

func startCluster(t *testing.T, n int) (members []*member, cluster []string) {
	t.Helper()
	var listeners []net.Listener
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		listeners = append(listeners, l)
		cluster = append(cluster, "http://"+l.Addr().String())
	}
	lg := testlog.New(t, zap.WarnLevel)
	for i, l := range listeners {
		m, err := startMember(uint64(i+1), cluster, t.TempDir(), l, lg)
		if err != nil {
			t.Fatal(err)
		}
		members = append(members, m)
	}
	return members, cluster
}

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(waitTimeout); !ok(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out after %v waiting until %s", waitTimeout, what)
		}
	}
}

// Three members replicate over fabrics. Two of them continue while the third is stopped, and the
// third catches up after a restart.
func TestClusterReplicatesAndRestartedMemberCatchesUp(t *testing.T) {
	members, cluster := startCluster(t, 3)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	put(t, ctx, members[0], "colour", "blue")
	for i, m := range members {
		if v := get(t, ctx, m, "colour"); v != "blue" {
			t.Errorf("member %d returned %q after the put completed, want blue", i+1, v)
		}
	}
	eventually(t, "every pair uses a fabric", func() bool {
		for _, m := range members {
			for _, p := range m.transport.State().Peers {
				if p.Route == "rafthttp" {
					return false
				}
			}
		}
		return true
	})
	eventually(t, "fast elections are enabled", func() bool {
		for _, m := range members {
			if e := m.transport.State().Elections; e == nil || e.Mode != "on" {
				return false
			}
		}
		return true
	})
	members[2].stop()
	put(t, ctx, members[1], "colour", "red")
	if v := get(t, ctx, members[0], "colour"); v != "red" {
		t.Errorf("member 1 returned %q after the put completed, want red", v)
	}
	l, err := net.Listen("tcp", strings.TrimPrefix(cluster[2], "http://"))
	if err != nil {
		t.Fatal(err)
	}
	lastRead := members[2].lastRequestID
	if members[2], err = startMember(3, cluster, members[2].dir, l, members[2].lg); err != nil {
		t.Fatal(err)
	}
	if members[2].lastRequestID <= lastRead {
		t.Error("the restarted member reuses read request IDs, so it could accept a stale response")
	}
	eventually(t, "the restarted member catches up", func() bool { v, _ := members[2].get("colour"); return v == "red" })
	eventually(t, "all members hear each other", func() bool {
		for _, m := range members {
			if p := m.transport.State().Peers; len(p) != 2 || !p[0].Direct || !p[1].Direct {
				return false
			}
		}
		return true
	})
	for _, m := range members {
		m.stop()
	}
}

func put(t *testing.T, ctx context.Context, m *member, key, value string) {
	t.Helper()
	retry(t, ctx, "put "+key, func(ctx context.Context) error { return m.put(ctx, key, value) })
}

func get(t *testing.T, ctx context.Context, m *member, key string) string {
	t.Helper()
	retry(t, ctx, "get "+key, m.read)
	v, _ := m.get(key)
	return v
}

// retry calls try until it succeeds, because raft drops proposals and read requests while there is
// no leader.
func retry(t *testing.T, ctx context.Context, what string, try func(context.Context) error) {
	t.Helper()
	for {
		attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
		err := try(attempt)
		cancel()
		if err == nil {
			return
		}
		if ctx.Err() != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
}

func TestHTTPAPIServesPutGetAndDebugState(t *testing.T) {
	members, _ := startCluster(t, 1)
	m := members[0]
	defer m.stop()
	srv := httptest.NewServer(m.handler())
	defer srv.Close()
	request := func(method, path, body string) int {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), method, srv.URL+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return resp.StatusCode
	}
	eventually(t, "a put succeeds", func() bool { return request("PUT", "/a", "1") == http.StatusNoContent })
	if got := request("GET", "/a", ""); got != http.StatusOK {
		t.Errorf("GET of an existing key = %d, want 200", got)
	}
	if got := request("GET", "/none", ""); got != http.StatusNotFound {
		t.Errorf("GET of a missing key = %d, want 404", got)
	}
	if got := request("GET", raftdv.DebugPath, ""); got != http.StatusOK {
		t.Errorf("GET of the debug state = %d, want 200", got)
	}
}
