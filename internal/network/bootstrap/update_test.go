package bootstrap

import (
	"bytes"
	"net/http"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/internal/dev/poll"
)

// dialWithToken dials m in the name of member as, with a proof of the given token, and returns the
// status code.
func dialWithToken(t *testing.T, m, as *member, token []byte, via string) int {
	t.Helper()
	return dialRaw(t, m, as.id, func(r *http.Request, h *hello) {
		h.Incarnation = as.cfg.Incarnation
		h.addProof(issuedToken{token, m.cfg.Incarnation})
		if via != "" {
			r.Header.Set(viaHeader, via)
		}
	}).StatusCode
}

// secondURL returns an additional URL that m serves.
func secondURL(t *testing.T, m *member) string {
	l := listen(t, "http", "127.0.0.1:0", transport.TLSInfo{})
	srv := &http.Server{Handler: &m.Local}
	go srv.Serve(l)
	t.Cleanup(func() { srv.Close() })
	return "http://" + l.Addr().String()
}

// sharedKey waits until a and b agree on a session key other than the given one.
func sharedKey(t *testing.T, a, b *member, not []byte) (key []byte) {
	t.Helper()
	keys := func(p *Peer) (k Keys) {
		p.Authenticate()
		if agreed := p.Agreed(); agreed != (Agreed{}) {
			session, _ := agreed.Session("udp")
			k = session.Keys
		}
		return k
	}
	poll.Until(t, "the members agree on a new key", func() bool {
		var theirs []byte
		key, theirs = keys(a.peer(b.id)).Send, keys(b.peer(a.id)).Recv
		return key != nil && bytes.Equal(key, theirs) && !bytes.Equal(key, not)
	})
	return key
}

func TestRemovingPeerURLInvalidatesAuthToken(t *testing.T) {
	virtual(t, func(t *testing.T) {
		members := startMembers(t, options{}, options{}, options{})
		a, b := members[0], members[1]
		p := a.peer(b.id)
		former := p.Tokens().ours

		p.Update(mustURLs(b.url, "http://127.0.0.1:1"))
		if got := dialWithToken(t, a, b, former, "3 1"); got != http.StatusSwitchingProtocols {
			t.Fatalf("relay request after the peer gained a URL: unexpected status %d", got)
		}

		p.Update(mustURLs("http://127.0.0.1:1"))
		if got := dialWithToken(t, a, b, former, "3 1"); got != http.StatusForbidden {
			t.Errorf("got status %d for a relay", got)
		}
		if got := dialWithToken(t, a, b, former, ""); got != http.StatusConflict {
			t.Errorf("got status %d for a control stream", got)
		}

		p.Update(mustURLs(secondURL(t, b)))
		poll.Until(t, "the relay of the former token is closed", func() bool { return a.RelayStats().Open == 0 })
		if got := dialWithToken(t, a, b, former, ""); got != http.StatusForbidden {
			t.Errorf("after the peer responded at its new URL: got status %d for a control stream", got)
		}
	})
}

func TestSessionKeysChangeOnlyAfterNewPeerURLResponds(t *testing.T) {
	for name, self := range map[string]int{"lower ID": 0, "higher ID": 1} {
		runVirtual(t, name, func(t *testing.T) {
			members := startMembers(t, options{}, options{})
			a, b := members[self], members[1-self]
			p := a.peer(b.id)
			key, post := sharedKey(t, a, b, nil), b.peer(a.id).Proof("post")

			p.Update(mustURLs("http://127.0.0.1:1"))
			if !bytes.Equal(sharedKey(t, a, b, nil), key) || !bytes.Equal(p.ExpectedProof("post"), post) {
				t.Error("keys or proofs changed before the peer responded at its new URL")
			}

			p.Update(mustURLs(secondURL(t, b)))
			sharedKey(t, a, b, key)
			if now := p.ExpectedProof("post"); bytes.Equal(now, post) || !bytes.Equal(now, b.peer(a.id).Proof("post")) {
				t.Error("posts are not checked against the new token")
			}
		})
	}
}

// A peer that is still running at its former URL has only the old authentication token. It must be
// able to reconnect, and is authenticated once it has received the new token.
func TestPeerAtFormerURLReconnectsAndAuthenticatesLater(t *testing.T) {
	virtual(t, func(t *testing.T) {
		members := startMembers(t, options{}, options{})
		a, b := members[1], members[0]
		p := a.peer(b.id)
		p.Update(mustURLs("http://127.0.0.1:1"))
		p.mu.Lock()
		broken := p.out
		p.mu.Unlock()
		broken.Close()
		poll.Until(t, "the peer has reconnected without a valid proof", func() bool {
			p.mu.Lock()
			defer p.mu.Unlock()
			return p.out != broken && p.out.isOpen() && !p.out.authenticated
		})

		p.Update(mustURLs(secondURL(t, b)))
		poll.Until(t, "the peer has authenticated with the new token", func() bool {
			b.peer(a.id).Authenticate()
			return p.State().Authenticated
		})
	})
}

func TestProcessAtFormerURLIsForgottenOnceNewURLResponds(t *testing.T) {
	virtual(t, func(t *testing.T) {
		members := startMembers(t, options{}, options{})
		a, b := members[0], members[1]
		p := a.peer(b.id)
		p.Update(mustURLs("http://127.0.0.1:1"))
		answer := &controlStream{theirs: &hello{Incarnation: b.cfg.Incarnation - 1}}
		p.recordHello(answer, true) // a response from the new URL
		k := a.handler(b.id)
		k.with(func() {
			if last := k.met[len(k.met)-1]; !last.Disowned {
				t.Errorf("the handler was not told to discard the process at the former URL: %+v", last)
			}
		})
	})
}
