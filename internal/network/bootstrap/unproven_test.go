package bootstrap

import (
	"bufio"
	"bytes"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
)

// startOneWay starts two members. The second cannot dial the first, so it has no authenticated stream that
// would keep impostors out.
func startOneWay(t *testing.T) (a, b *member) {
	a = newMember(t, 1, options{})
	b = newMember(t, 2, options{})
	b.add(a.id, "http://127.0.0.1:1")
	p, _ := a.add(b.id, b.url)
	poll.Until(t, "the peer has answered", p.Dialed)
	return a, b
}

// startRelayed starts two members that refuse each other's direct dials, and a relay between them.
func startRelayed(t *testing.T) (a, b *member) {
	const relay fabric.MemberID = 3
	apart := options{wrap: func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get(fromHeader) != relay.String() && r.Header.Get(relayedHeader) == "" {
				http.Error(w, "the link is cut", http.StatusServiceUnavailable)
				return
			}
			h.ServeHTTP(w, r)
		})
	}}
	a = newMember(t, 1, apart)
	b = newMember(t, 2, apart)

	c := newMember(t, relay, options{})
	for _, m := range []*member{a, b} {
		m.add(c.id, c.url)
		_, k := c.add(m.id, m.url)
		k.with(func() { k.direct = true })
	}

	b.add(a.id, a.url)
	p, k := a.add(b.id, b.url)
	k.with(func() {
		k.link.NeedsRelay = true
		k.relays = []fabric.MemberID{relay}
	})
	p.LinkChanged()
	poll.Until(t, "the peer has answered through the relay", p.Relayed)
	return a, b
}

func TestUnprovenDialMustNameTheIncarnationThatAnswers(t *testing.T) {
	for name, start := range map[string]func(*testing.T) (a, b *member){
		"directly":        startOneWay,
		"through a relay": startRelayed,
	} {
		runVirtual(t, name, func(t *testing.T) {
			a, b := start(t)
			for incarnation, want := range map[uint64]int{
				b.cfg.Incarnation - 1: http.StatusConflict,
				b.cfg.Incarnation:     http.StatusSwitchingProtocols,
				b.cfg.Incarnation + 1: http.StatusConflict,
			} {
				resp := dialRaw(t, a, b.id, func(r *http.Request, h *hello) {
					r.Header.Set(relayedHeader, "3")
					h.Incarnation = incarnation
				})
				if resp.StatusCode != want {
					t.Errorf("incarnation %d: got %s, want %d", incarnation, resp.Status, want)
				}
			}
		})
	}
}

func TestForgedTokenIsDiscardedAtItsFirstRejection(t *testing.T) {
	for name, use := range map[string]func(*Peer){
		"in a late proof": (*Peer).Authenticate,
		"in a dial":       func(p *Peer) { p.open(p.ctx, func() {}, p.l.dialer, p.urls.pick(), 0) },
	} {
		runVirtual(t, name, func(t *testing.T) {
			a, b := startOneWay(t)
			p := a.peer(b.id)

			// The impostor's stream stays open. The flag delays the late proof that its dial causes.
			p.authenticating.Store(true)
			dialRaw(t, a, b.id, func(_ *http.Request, h *hello) {
				h.Incarnation = b.cfg.Incarnation
				h.Token = randomBytes(tokenLen)
			})
			synctest.Wait()
			p.authenticating.Store(false)
			if p.Proof("test") == nil {
				t.Fatal("the forged token has not arrived")
			}

			use(p)
			synctest.Wait()
			if p.Proof("test") != nil {
				t.Error("the member still uses the forged token")
			}
		})
	}
}

// A mutingWriter hijacks a connection whose writes vanish while muted is set, as after a loss of power.
type mutingWriter struct {
	http.ResponseWriter
	muted *atomic.Bool
}

func (w mutingWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, rw, err := http.NewResponseController(w.ResponseWriter).Hijack()
	return mutingConn{Conn: conn, muted: w.muted}, rw, err
}

type mutingConn struct {
	net.Conn
	muted *atomic.Bool
}

func (c mutingConn) Write(b []byte) (int, error) {
	if c.muted.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func TestDialOfARestartedPeerReplacesItsSilentStream(t *testing.T) {
	for name, c := range map[string]struct {
		relay         string
		authenticated bool
		want          int
	}{
		"directly":                       {want: http.StatusSwitchingProtocols},
		"through a relay":                {relay: "3", want: http.StatusSwitchingProtocols},
		"beside an authenticated stream": {authenticated: true, want: http.StatusConflict},
	} {
		runVirtual(t, name, func(t *testing.T) {
			var muted atomic.Bool
			members := startMembers(t, options{}, options{wrap: func(h http.Handler) http.Handler {
				return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					h.ServeHTTP(mutingWriter{ResponseWriter: w, muted: &muted}, r)
				})
			}})
			a := members[0]
			b := members[1]
			muted.Store(true)
			time.Sleep(redialAfter + time.Millisecond)

			p := a.peer(b.id)
			p.mu.Lock()
			silent := p.in
			p.out.authenticated = c.authenticated
			p.mu.Unlock()

			resp := dialRaw(t, a, b.id, func(r *http.Request, h *hello) {
				r.Header.Set(relayedHeader, c.relay)
				h.Incarnation = b.cfg.Incarnation + 1
			})
			if resp.StatusCode != c.want {
				t.Errorf("got %s, want %d", resp.Status, c.want)
			}
			if !poll.Within(redialAfter, func() bool { return !silent.isOpen() }) {
				t.Error("the silent stream is still open")
			}
		})
	}
}

func TestDialTellsFeaturesOnlyWithTheProofOfACurrentProcess(t *testing.T) {
	const current = 5
	for name, c := range map[string]struct {
		incarnation uint64
		hasProof    bool
		want        uint64
	}{
		"no proof":            {incarnation: current},
		"an earlier process":  {incarnation: current - 1, hasProof: true},
		"the current process": {incarnation: current, hasProof: true, want: testFeatures},
	} {
		runVirtual(t, name, func(t *testing.T) {
			m := newMember(t, 1, options{})
			k := new(testHandler)
			p := m.NewPeer(2, m.cfg.URLs, k)
			p.verified = current

			h := &hello{Incarnation: c.incarnation, Features: testFeatures}
			p.recordHello(&controlStream{theirs: h, authenticated: c.hasProof}, false)
			if got := k.met[0]; got.Features != c.want || got.Proven != (c.want != 0) {
				t.Errorf("the handler got %+v, want the features %b", got, c.want)
			}
		})
	}
}

func TestLateProofRestoresTheTokenOfItsStream(t *testing.T) {
	virtual(t, func(t *testing.T) {
		members := startMembers(t, options{}, options{})
		p := members[0].peer(2)
		want := p.Proof("test")
		p.keepToken(&hello{Incarnation: members[1].cfg.Incarnation, Token: randomBytes(tokenLen)})

		prover := members[1].peer(1)
		poll.Until(t, "the proof is accepted", func() bool {
			_, h := prover.authentication()
			return h != nil && prover.sendProof(h) == nil
		})
		if !bytes.Equal(p.Proof("test"), want) {
			t.Error("the member still uses the forged token")
		}
	})
}
