package bootstrap

import (
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/stream"
	"github.com/raftdv/dv/internal/dev/poll"
)

// sendsBulk reports whether m has a bulk connection on which it sends to its only peer.
func (m *member) sendsBulk() bool {
	links := m.cfg.Bulk.Stats(nil)
	return len(links) == 1 && links[0].Up
}

// startBulkPair returns two members with bulk connections in both directions.
func startBulkPair(t *testing.T) (a, b *member) {
	members := startMembers(t, options{bulk: true}, options{bulk: true})
	a = members[0]
	b = members[1]
	poll.Until(t, "the bulk connections are open", func() bool { return a.sendsBulk() && b.sendsBulk() })
	return a, b
}

// A bulk connection receives whole databases, so only the dialer of the current control stream may
// get one.
func TestBulkConnectionNeedsProofForCurrentControlStream(t *testing.T) {
	for _, tc := range []struct {
		name   string
		change func(h *hello, token issuedToken)
		want   int
	}{
		{name: "authentic", change: func(*hello, issuedToken) {}, want: http.StatusSwitchingProtocols},
		{name: "no proof", change: func(h *hello, _ issuedToken) { h.Proof = nil }, want: http.StatusConflict},
		{name: "wrong proof", change: func(h *hello, _ issuedToken) { h.Proof = randomBytes(32) }, want: http.StatusForbidden},
		{
			name: "proof for another stream",
			change: func(h *hello, token issuedToken) {
				h.Key = randomBytes(publicKeyLen)
				h.addProof(token)
			},
			want: http.StatusConflict,
		},
	} {
		runVirtual(t, tc.name, func(t *testing.T) {
			a, b := startBulkPair(t)
			dialer := b.peer(a.id)
			_, authentic := dialer.authentication()

			resp := dialRaw(t, a, b.id, func(r *http.Request, h *hello) {
				r.Header.Set(bulkHeader, "1")
				*h = *authentic
				tc.change(h, dialer.Tokens().theirs)
			})
			if resp.StatusCode != tc.want {
				t.Errorf("the response is %s, want status %d", resp.Status, tc.want)
			}
		})
	}
}

// The peer may have restarted without a priority. The request must not be taken for a control stream.
func TestMemberWithoutBulkPortRefusesBulkConnection(t *testing.T) {
	virtual(t, func(t *testing.T) {
		m := newMember(t, 1, options{})
		m.add(2, "http://127.0.0.1:1")

		resp := dialRaw(t, m, 2, func(r *http.Request, _ *hello) { r.Header.Set(bulkHeader, "1") })
		if resp.StatusCode != http.StatusNotImplemented {
			t.Errorf("the response is %s, want status %d", resp.Status, http.StatusNotImplemented)
		}
	})
}

// The sender cannot rely on the receiver to close it, because that may no longer own the peer's URL.
func TestSenderClosesBulkConnectionWhenControlStreamEnds(t *testing.T) {
	virtual(t, func(t *testing.T) {
		a, b := startBulkPair(t)
		b.peer(a.id).Stop() // Its connections stay open.
		time.Sleep(time.Second)
		if !a.sendsBulk() {
			t.Fatal("test is ineffective: the bulk connection has ended already")
		}

		a.cfg.Stream.RemovePeer(b.id)
		time.Sleep(time.Millisecond)
		if a.sendsBulk() || a.peer(b.id).WantsBulk() {
			t.Error("the bulk connection has outlived its control stream")
		}
	})
}

func TestPeerAtFormerURLIsNotExpectedToRequestBulkConnection(t *testing.T) {
	virtual(t, func(t *testing.T) {
		a, b := startBulkPair(t)
		p := a.peer(b.id)
		if !p.WantsBulk() {
			t.Fatal("WantsBulk() = false before the URL has changed")
		}

		p.Update(mustURLs("http://127.0.0.1:1"))
		if p.WantsBulk() {
			t.Error("WantsBulk() = true although the peer cannot authenticate a request")
		}
	})
}

func TestRefusedBulkConnectionIsRequestedEverMoreRarely(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var requests atomic.Int64
		refuseBulk := func(next http.Handler) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get(bulkHeader) == "" {
					next.ServeHTTP(w, r)
					return
				}
				requests.Add(1)
				w.WriteHeader(http.StatusForbidden)
			})
		}
		startMembers(t, options{bulk: true, wrap: refuseBulk}, options{bulk: true})

		const periods = 12
		time.Sleep(periods * maxBulkBackoff)
		if n := requests.Load(); n < periods || n > 2*periods {
			t.Errorf("%d requests in %v, want about one every %v", n, periods*maxBulkBackoff, maxBulkBackoff)
		}
	})
}

func TestBulkConnectionIsDialedAgainAndItsLossIsNoSignOfDeath(t *testing.T) {
	for name, port := range map[string]func(*member) *stream.Port{
		"the bulk connection ends": func(m *member) *stream.Port { return m.cfg.Bulk },
		"the control stream ends":  func(m *member) *stream.Port { return m.cfg.Stream },
	} {
		runVirtual(t, name, func(t *testing.T) {
			a, b := startBulkPair(t)
			port(a).RemovePeer(b.id)
			port(a).AddPeer(b.id)
			time.Sleep(time.Second)

			if !a.sendsBulk() || !b.sendsBulk() {
				t.Errorf("sendsBulk() = %v and %v, want both true", a.sendsBulk(), b.sendsBulk())
			}
			k := b.handler(a.id)
			k.with(func() {
				if k.died > 0 {
					t.Error("the peer was declared dead")
				}
			})
		})
	}
}
