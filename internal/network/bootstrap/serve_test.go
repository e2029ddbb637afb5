package bootstrap

import (
	"bufio"
	"bytes"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/limit"
	"github.com/raftdv/dv/internal/dev/poll"
)

// dialRaw sends m a handcrafted upgrade request in the name of member from, and returns the
// response.
func dialRaw(t *testing.T, m *member, from fabric.MemberID, change func(*http.Request, *hello)) *http.Response {
	t.Helper()
	priv, err := newKey()
	if err != nil {
		t.Fatal(err)
	}
	h := &hello{
		Cluster: testCluster, From: uint64(from), To: uint64(m.id), Incarnation: 1, Instance: randomBytes(16),
		WireMin: WireMin, WireMax: WireMax, Features: testFeatures, Key: priv.PublicKey().Bytes(),
	}
	u, err := url.Parse(m.url)
	if err != nil {
		t.Fatal(err)
	}
	req, err := h.request(t.Context(), *u, &Config{Header: m.cfg.Header}, nil)
	if err != nil {
		t.Fatal(err)
	}
	was := h.encode()
	if change(req, h); h.encode() != was {
		req.Header.Set(helloHeader, h.encode())
	}
	conn, err := memory.Dial(t.Context(), u.Host)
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
	return resp
}

func TestInvalidDialsAreRejected(t *testing.T) {
	var m *member
	start := func(t *testing.T) {
		m = newMember(t, 1, options{})
		m.removed = 66
		m.add(2, "http://127.0.0.1:1")
	}
	for _, c := range []struct {
		name   string
		from   fabric.MemberID
		status int
		text   string
		change func(*http.Request, *hello)
	}{
		{"method", 2, http.StatusMethodNotAllowed, "", func(r *http.Request, _ *hello) { r.Method = http.MethodPost }},
		{
			"cluster",
			2,
			http.StatusPreconditionFailed,
			"cluster ID mismatch",
			func(r *http.Request, _ *hello) { r.Header.Set("X-Etcd-Cluster-ID", "1") },
		},
		{"cluster of the hello", 2, http.StatusPreconditionFailed, "identity", func(_ *http.Request, h *hello) { h.Cluster = 1 }},
		{
			"program's header",
			2,
			http.StatusPreconditionFailed,
			"X-Test is missing",
			func(r *http.Request, _ *hello) { r.Header.Del("X-Test") },
		},
		{"protocol", 2, http.StatusPreconditionFailed, "different protocols", func(_ *http.Request, h *hello) { h.Protocol = "other" }},
		{
			"addressee",
			2,
			http.StatusPreconditionFailed,
			"to field mismatch",
			func(r *http.Request, _ *hello) { r.Header.Set("X-Raft-To", "9") },
		},
		{"unknown member", 55, http.StatusNotFound, "sender not found", func(*http.Request, *hello) {}},
		{"removed member", 66, http.StatusGone, "removed", func(*http.Request, *hello) {}},
		{"no id", 2, http.StatusNotFound, "invalid from", func(r *http.Request, _ *hello) { r.Header.Set("X-Server-From", "?") }},
		{
			"wire version",
			2,
			http.StatusPreconditionFailed,
			"wire version",
			func(_ *http.Request, h *hello) { h.WireMin, h.WireMax = WireMax+1, WireMax+1 },
		},
		{"required feature", 2, http.StatusPreconditionFailed, "unknown feature", func(_ *http.Request, h *hello) { h.Require = 1 << 50 }},
		{
			"wrong proof",
			2,
			http.StatusForbidden,
			"proof",
			func(_ *http.Request, h *hello) { h.Proof, h.ProofFor = randomBytes(32), m.cfg.Incarnation },
		},
		{"hello of another member", 2, http.StatusPreconditionFailed, "identity", func(_ *http.Request, h *hello) { h.From = 3 }},
		{"garbage", 2, http.StatusPreconditionFailed, "", func(r *http.Request, _ *hello) { r.Header.Set(helloHeader, "%%%") }},
	} {
		runVirtual(t, c.name, func(t *testing.T) {
			start(t)
			resp := dialRaw(t, m, c.from, c.change)
			text, _ := io.ReadAll(resp.Body)
			if resp.StatusCode != c.status || !strings.Contains(string(text), c.text) {
				t.Errorf("got %s %q, want %d with %q", resp.Status, text, c.status, c.text)
			}
			if resp.Header.Get(versionHeader) == "" {
				t.Error("response lacks the wire version header, so the dialer would mistake this member for one without a mesh")
			}
			if resp := dialRaw(t, m, 2, func(*http.Request, *hello) {}); resp.StatusCode != http.StatusSwitchingProtocols {
				t.Errorf("negative control: a valid dial got %s", resp.Status)
			}
		})
	}
}

// A refusalCounter is a log that counts the warnings about refused dials.
type refusalCounter struct{ atomic.Int64 }

func (c *refusalCounter) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte(`level=WARN msg="refused a peer's control stream"`)) {
		c.Add(1)
	}
	return len(line), nil
}

// Without a rate limit, any client that can reach the peer URL could flood the log.
func TestRoutineRefusalsCauseLimitedWarningsOnlyIfTheyPersist(t *testing.T) {
	for name, c := range map[string]struct {
		from   fabric.MemberID
		status int
	}{
		"a new member":       {from: 100, status: http.StatusNotFound},
		"a restarted member": {from: 2, status: http.StatusConflict},
	} {
		runVirtual(t, name, func(t *testing.T) {
			var warnings refusalCounter
			logger := slog.New(slog.NewTextHandler(&warnings, nil))
			m := startMembers(t, options{logger: logger}, options{})[0]
			dialFor := func(d time.Duration) {
				for begin := time.Now(); time.Since(begin) < d; time.Sleep(refuseLogEvery / 4) {
					if resp := dialRaw(t, m, c.from, func(*http.Request, *hello) {}); resp.StatusCode != c.status {
						t.Fatalf("got %s, want %d", resp.Status, c.status)
					}
				}
			}

			for range 2 {
				time.Sleep(refusalGap)
				dialFor(routineFor)
			}
			if n := warnings.Load(); n != 0 {
				t.Fatalf("two short series of refusals caused %d warnings, want none", n)
			}

			dialFor(3 * refuseLogEvery)
			if n := warnings.Load(); n != 3 {
				t.Errorf("got %d warnings, want one for each of 3 intervals", n)
			}
		})
	}
}

func TestWrongProofCausesAWarningAtOnce(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var warnings refusalCounter
		logger := slog.New(slog.NewTextHandler(&warnings, nil))
		m := startMembers(t, options{logger: logger}, options{})[0]

		dialRaw(t, m, 2, func(*http.Request, *hello) {}) // A routine refusal must not hide the next one.
		dialRaw(t, m, 2, func(_ *http.Request, h *hello) {
			h.addProof(issuedToken{token: randomBytes(tokenLen), incarnation: m.cfg.Incarnation})
		})
		if n := warnings.Load(); n != 1 {
			t.Errorf("got %d warnings, want 1", n)
		}
	})
}

// An authentication proof is valid only for the connection whose public key it covers, so it cannot
// be replayed on another.
func TestAuthenticationProofIsValidOnlyForItsConnection(t *testing.T) {
	virtual(t, func(t *testing.T) {
		members := startMembers(t, options{}, options{})
		a, b := members[0], members[1]
		with := func(key bool) int {
			h, _, err := b.peer(a.id).dialHello()
			if err != nil {
				t.Fatal(err)
			}
			return dialRaw(t, a, b.id, func(_ *http.Request, own *hello) {
				if *own = *h; key {
					own.Key = randomBytes(publicKeyLen)
				}
			}).StatusCode
		}
		if got := with(true); got != http.StatusForbidden {
			t.Errorf("proof for another key: status = %d, want 403", got)
		}
		if got := with(false); got != http.StatusSwitchingProtocols {
			t.Errorf("negative control: a valid proof got status %d", got)
		}
	})
}

func TestRequestWithOversizedHeaderIsRefused(t *testing.T) {
	virtual(t, func(t *testing.T) {
		r := httptest.NewRequest(http.MethodGet, Path, nil)
		r.Header.Set("X-PeerURLs", strings.Repeat("x", limit.MaxHeaderBytes))
		w := httptest.NewRecorder()

		newMember(t, 1, options{}).ServeHTTP(w, r)
		if w.Code != http.StatusRequestHeaderFieldsTooLarge {
			t.Errorf("status = %d, want 431", w.Code)
		}
	})
}
