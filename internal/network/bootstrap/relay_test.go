package bootstrap

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
)

// Two members without a direct link connect through a third, and close the relay connections when
// the link recovers.
func TestRelayIsUsedOnlyWhileNeeded(t *testing.T) {
	virtual(t, func(t *testing.T) {
		members := startMembers(t, options{}, options{}, options{})
		a, b, c := members[0], members[1], members[2]
		set := func(apart bool) {
			for _, ends := range [][2]*member{{a, b}, {b, a}} {
				k := ends[0].handler(ends[1].id)
				k.with(func() {
					k.direct, k.relays, k.link.For = !apart, []fabric.MemberID{c.id}, time.Hour
					k.link.NeedsRelay, k.link.Direct = apart, !apart
				})
				ends[0].peer(ends[1].id).LinkChanged()
			}
		}
		set(true)
		poll.Until(t, "both members use the relay", func() bool {
			return a.peer(b.id).State().Relay == c.id && b.peer(a.id).State().Relay == c.id && a.peer(b.id).Relayed()
		})
		if got := c.RelayStats(); got.Open < 2 || got.Made < 2 {
			t.Errorf("RelayStats() = %+v, want at least 2 connections", got)
		}
		set(false)
		poll.Until(t, "all relay connections are closed", func() bool {
			a.peer(b.id).LinkChanged() // In production, package network calls this when a link goes up or down.
			b.peer(a.id).LinkChanged()
			return c.RelayStats().Open == 0 && !a.peer(b.id).Relayed()
		})
	})
}

// An HTTP proxy may be what encrypts the peer connections, so a relay must not connect past it.
func TestRelayDoesNotBypassProxy(t *testing.T) {
	virtual(t, func(t *testing.T) {
		m, far := newMember(t, 1, options{}), silence(t)
		p := m.NewPeer(2, mustURLs("http://"+far.Addr().String()), new(testHandler))
		conn, err := p.connect(t.Context())
		if err != nil {
			t.Fatalf("without a proxy: %v", err)
		}
		conn.Close()
		m.dialer.Proxy = http.ProxyURL(&url.URL{Scheme: "http", Host: "127.0.0.1:1"})
		if _, err := p.connect(t.Context()); err == nil || !strings.Contains(err.Error(), "HTTP proxy") {
			t.Errorf("with a proxy: got %v, want a refusal", err)
		}
	})
}

// The silence of a previous stream does not count against a new one.
func TestControlStreamIsSilentOnlyIfKeepAlivesStop(t *testing.T) {
	virtual(t, func(t *testing.T) {
		members := startMembers(t, options{}, options{})
		old := &controlStream{opened: time.Now().Add(-time.Minute)}

		p := members[0].peer(2)
		poll.Until(t, "a keep-alive has arrived", func() bool {
			return time.Since(p.l.cfg.Stream.LastKeepAlive(2)) < redialAfter/2
		})
		if p.isSilent(old) {
			t.Error("a working control stream is silent")
		}

		unheard := newMember(t, 1, options{}).NewPeer(2, members[1].cfg.URLs, new(testHandler))
		if unheard.isSilent(&controlStream{opened: time.Now()}) {
			t.Error("a new control stream is silent")
		}
		if !unheard.isSilent(old) {
			t.Error("a control stream without a keep-alive for a minute is not silent")
		}
	})
}

// A new stream would replace a session that may outlast the outage.
func TestSilentStreamIsNotRedialedWhileDatagramsAreUp(t *testing.T) {
	virtual(t, func(t *testing.T) {
		m := newMember(t, 1, options{})
		for _, up := range []bool{false, true} {
			h := &testHandler{link: Link{NeedsRelay: true, DatagramsUp: up}}
			p := m.NewPeer(2, m.cfg.URLs, h)
			p.in = &controlStream{opened: time.Now().Add(-redialAfter), done: make(chan struct{})}

			p.relayStep(nil)
			if redials := len(p.redial) > 0; redials == up {
				t.Errorf("with DatagramsUp = %v, the stream is redialed = %v", up, redials)
			}
		}
	})
}

func TestLongControlTimeoutDoesNotDelayRedial(t *testing.T) {
	virtual(t, func(t *testing.T) {
		m := newMember(t, 1, options{})
		p := m.NewPeer(2, m.cfg.URLs, new(testHandler))
		p.l.cfg.ControlTimeout = time.Minute

		s := &controlStream{opened: time.Now().Add(-redialAfter)}
		if !p.isSilent(s) {
			t.Errorf("a direct stream without a keep-alive for %v is not silent", redialAfter)
		}
		if !p.relayIsSilent(s) {
			t.Errorf("a relayed stream without a keep-alive for %v is not silent", redialAfter)
		}
	})
}

// A relay is replaced after it has been unusable for relayGrace, but not after a brief
// interruption.
func TestRelayIsReplacedAfterGracePeriod(t *testing.T) {
	var r relay
	now := time.Now()
	for _, step := range []struct {
		after time.Duration
		leads bool
		want  bool
	}{
		{0, true, false},
		{time.Hour, false, false},
		{relayGrace - 1, false, false},
		{0, true, false},
		{1, false, false},
		{relayGrace, false, true},
		{1, true, false},
	} {
		now = now.Add(step.after)
		if got := r.shouldReplace(step.leads, now); got != step.want {
			t.Errorf("%+v: %v", step, got)
		}
	}
}

// Canceling a dial through a stalled relay closes the connection to that relay.
func TestCanceledRelayDialClosesConnection(t *testing.T) {
	virtual(t, func(t *testing.T) {
		l := silence(t)
		m := newMember(t, 1, options{})
		to := m.NewPeer(2, m.cfg.URLs, new(testHandler))
		via, _ := m.add(3, "http://"+l.Addr().String())
		via.mu.Lock()
		via.greeted = true
		via.mu.Unlock()
		ctx, cancel := context.WithCancel(t.Context())
		asked, ended := make(chan struct{}), make(chan struct{})
		go func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				go func() {
					defer conn.Close()
					req, err := http.ReadRequest(bufio.NewReader(conn))
					if err != nil || req.Header.Get(viaHeader) == "" {
						return // Ignore ordinary dials, which do not ask for a relay.
					}
					close(asked)
					io.Copy(io.Discard, conn)
					close(ended)
				}()
			}
		}()
		go func() { <-asked; cancel() }()
		if s, err := to.dialVia(ctx, via); err == nil {
			s.Close()
			t.Fatal("dial through a stalled relay succeeded")
		}
		select {
		case <-ended:
		case <-time.After(poll.Timeout):
			t.Fatal("connection to the relay was not closed")
		}
	})
}

func TestRelayRequestsAreValidatedAndLimited(t *testing.T) {
	virtual(t, func(t *testing.T) {
		members := startMembers(t, options{}, options{}, options{})
		a, c := members[0], members[2]
		ask := func(via string, change func(*hello)) *http.Response {
			p := a.peer(c.id)
			h, _, err := p.dialHello()
			if err != nil {
				t.Fatal(err)
			}
			if change != nil {
				change(h)
			}
			resp, _, err := p.roundTrip(t.Context(), a.dialer, p.urls.pick(), h, http.Header{viaHeader: {via}})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { resp.Body.Close() })
			return resp
		}
		noProof := func(h *hello) { h.Proof, h.ProofFor = nil, 0 }
		for _, bad := range []struct {
			via    string
			change func(*hello)
			want   int
		}{
			{"", noProof, http.StatusConflict}, // not a relay request, and the member is already connected
			{"2", nil, http.StatusBadRequest},
			{"2 -1", nil, http.StatusBadRequest},
			{"2 99", nil, http.StatusBadRequest},
			{"x 1", nil, http.StatusBadRequest},
			{"9 1", nil, http.StatusNotFound},
			{"1 1", nil, http.StatusNotFound},
			{"2 1", noProof, http.StatusForbidden},
			{"2 1", func(h *hello) { h.Proof = slices.Repeat([]byte{1}, len(h.Proof)) }, http.StatusForbidden},
		} {
			if got := ask(bad.via, bad.change).StatusCode; got != bad.want {
				t.Errorf("via %q: status = %d, want %d", bad.via, got, bad.want)
			}
		}
		for n := range maxRelayConnsEach + 1 {
			want := http.StatusSwitchingProtocols
			if n == maxRelayConnsEach {
				want = http.StatusServiceUnavailable
			}
			if got := ask("2 1", nil).StatusCode; got != want {
				t.Errorf("relay connection %d: status = %d, want %d", n+1, got, want)
			}
		}
		c.peer(a.id).Pause(true)
		poll.Until(t, "the paused peer's relay connections are closed", func() bool { return c.RelayStats().Open == 0 })
		if got := ask("2 1", nil).StatusCode; got != http.StatusServiceUnavailable {
			t.Errorf("paused peer: status = %d, want 503", got)
		}
		c.peer(a.id).Pause(false)
		conn, err := a.peer(c.id).openRelayConn(t.Context(), 2, 1)
		if err != nil {
			t.Fatalf("relay request failed after the pause ended: %v", err)
		}
		conn.Close()
		c.peer(a.id).Stop()
		if _, no := c.admitRelayConn(a.id, c.id); no == nil {
			t.Error("admitted a relay connection for a removed member")
		}
	})
}

// Pausing a peer also aborts relay connections to it that are still being established.
func TestPauseAbortsPendingRelayConnection(t *testing.T) {
	for _, pause := range []bool{false, true} { // false is the negative control
		runVirtual(t, fmt.Sprintf("pause=%v", pause), func(t *testing.T) {
			members := startMembers(t, options{}, options{}, options{})
			a, b, c := members[0], members[1], members[2]
			goOn := make(chan struct{}) // blocks the relay's dial until closed
			k := c.handler(b.id)
			k.with(func() { k.asked = func() { <-goOn } })
			defer k.with(func() { k.asked = nil })
			got := make(chan error, 1)
			go func() {
				conn, err := a.peer(c.id).openRelayConn(t.Context(), b.id, 1)
				if err == nil {
					conn.Close()
				}
				got <- err
			}()
			poll.Until(t, "the relay has received the request", func() bool { return c.RelayStats().Open == 1 })
			c.peer(b.id).Pause(pause)
			close(goOn)
			if err := <-got; (err != nil) != pause {
				t.Errorf("destination paused = %v, but got error %v", pause, err)
			}
			poll.Until(t, "all relay connections are closed", func() bool { return c.RelayStats().Open == 0 })
		})
	}
}

func TestPeerWhoseRelayedDialsFailLeavesBudgetForOthers(t *testing.T) {
	virtual(t, func(t *testing.T) {
		m := newMember(t, 1, options{})
		failing := m.NewPeer(2, m.cfg.URLs, new(testHandler))
		fresh := m.NewPeer(3, m.cfg.URLs, new(testHandler))
		m.add(4, "http://"+silence(t).Addr().String()) // It has completed no handshake, and so cannot relay.

		dialWhileAllowed := func(p *Peer) (rounds int) {
			for ; p.mayDialRelayed() && rounds <= memberRelayDials; rounds++ {
				p.dialRelayed([]fabric.MemberID{4})
			}
			return rounds
		}

		if rounds := dialWhileAllowed(failing); rounds > memberRelayDials/2+1 {
			t.Errorf("the member dialed %d times at once, want about half of %d", rounds, memberRelayDials)
		}
		if !fresh.mayDialRelayed() {
			t.Error("a peer whose link has just been cut may not be dialed")
		}
	})
}
