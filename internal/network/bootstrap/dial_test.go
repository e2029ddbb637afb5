package bootstrap

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/internal/dev/poll"
)

// An unanswered dial is canceled and retried shortly after the peer dials this member.
func TestHungDialIsRetried(t *testing.T) {
	virtual(t, func(t *testing.T) {
		m := newMember(t, 1, options{})
		p, _ := m.add(2, "http://"+silence(t).Addr().String())
		dials := func() *pendingDial {
			p.mu.Lock()
			defer p.mu.Unlock()
			return p.pending
		}
		poll.Until(t, "a dial is pending", func() bool { return dials() != nil })
		was := dials()
		if resp := dialRaw(t, m, 2, func(*http.Request, *hello) {}); resp.StatusCode != http.StatusSwitchingProtocols {
			t.Fatal(resp.Status)
		}
		poll.Until(t, "the state reports the hung dial", func() bool {
			return strings.Contains(p.State().DialError, errHungDial.Error())
		})
		poll.Until(t, "a new dial is pending", func() bool { d := dials(); return d != nil && d != was })
	})
}

// The timeout doubles, so that distant members that dial simultaneously do not cancel each other's
// dials forever.
func TestHungDialTimeoutDoubles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Peer{}
		dial := func(takes time.Duration, met bool) (time.Duration, error) {
			begin := time.Now()
			ctx, cancel := context.WithCancelCause(t.Context())
			defer cancel(nil)
			over := p.beginDial(cancel)
			if met {
				p.limitDial()
				p.limitDial()
			}
			select {
			case <-ctx.Done():
			case <-time.After(takes):
			}
			err := context.Cause(ctx)
			over(err)
			return time.Since(begin), err
		}
		for _, want := range []time.Duration{1, 2, 4, 8, 16, 16} {
			if took, err := dial(time.Hour, true); !errors.Is(err, errHungDial) || took != want*hungDial {
				t.Errorf("dial ended after %v with %v, want errHungDial after %v", took, err, want*hungDial)
			}
		}
		if _, err := dial(time.Hour/2, false); err != nil {
			t.Errorf("dial failed although the peer did not dial this member: %v", err)
		}
		if took, err := dial(time.Hour, true); !errors.Is(err, errHungDial) || took != hungDial {
			t.Errorf("timeout was not reset by a successful dial: dial ended after %v with %v", took, err)
		}
	})
}

// A connection that is accepted but never answered must not block the next dial.
func TestUnansweredDialTimesOut(t *testing.T) {
	virtual(t, func(t *testing.T) {
		m := newMember(t, 1, options{})
		if got := m.dialer.ResponseHeaderTimeout; got != testReadTimeout {
			t.Errorf("ResponseHeaderTimeout = %v, want Config.ReadTimeout", got)
		}
		m.dialer.ResponseHeaderTimeout = 50 * time.Millisecond // safe, because no peer is dialing yet
		p, _ := m.add(2, "http://"+silence(t).Addr().String())
		poll.Until(t, "the state reports the timeout", func() bool {
			return strings.Contains(p.State().DialError, "timeout awaiting response headers")
		})
	})
}

// By default, http.Transport continues a dial after its request is canceled.
func TestCancelingRequestCancelsDial(t *testing.T) {
	virtual(t, func(t *testing.T) {
		begun, ended := make(chan struct{}), make(chan struct{})
		var attempts atomic.Int64
		by := &http.Transport{DialContext: hedgedDial(func(ctx context.Context, _, _ string) (net.Conn, error) {
			first := attempts.Add(1) == 1
			if first {
				close(begun)
			}
			<-ctx.Done()
			if first {
				close(ended)
			}
			return nil, ctx.Err()
		})}
		m := newMember(t, 1, options{})
		p, _ := m.add(2, "http://127.0.0.1:1")
		ctx, cancel := context.WithCancel(t.Context())
		go func() { <-begun; cancel() }()
		if resp, _, err := p.roundTrip(ctx, by, p.urls.pick(), new(hello), nil); err == nil {
			resp.Body.Close()
			t.Fatal("canceled request succeeded")
		}
		select {
		case <-ended:
		case <-time.After(poll.Timeout):
			t.Fatal("dial was not canceled with its request")
		}
	})
}

func TestFailedDialReportsWhetherPeerProcessIsRunning(t *testing.T) {
	refused := &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	for name, c := range map[string]struct {
		err   error
		calls bool // the stream that the peer dialed is open
		want  bool
	}{
		"connection refused":                   {refused, false, true},
		"refused in one direction only":        {refused, true, false},
		"silence":                              {context.DeadlineExceeded, false, false},
		"error response":                       {&responseError{ErrUnknownMember}, false, true},
		"peer considers this member connected": {&responseError{errConnected}, false, false},
	} {
		runVirtual(t, name, func(t *testing.T) {
			m := newMember(t, 1, options{})
			k := new(testHandler)
			p := m.NewPeer(2, m.cfg.URLs, k) // not started, so it does not dial
			if c.calls {
				p.out = &controlStream{done: make(chan struct{})}
			}
			if p.dialFailed(c.err); len(k.failed) != 1 || k.noProcess != c.want {
				t.Errorf("handler got errors %v with noProcess = %v, want %v", k.failed, k.noProcess, c.want)
			}
		})
	}
}

// The peer is the process that responds at its URL. A higher incarnation that dialed earlier is
// discarded, unless it is authenticated and still connected.
func TestUnauthenticatedDialerIsForgottenOnceRealPeerResponds(t *testing.T) {
	for _, proven := range []bool{false, true} {
		runVirtual(t, fmt.Sprintf("proven=%v", proven), func(t *testing.T) {
			m := newMember(t, 1, options{})
			k := new(testHandler)
			p := m.NewPeer(2, m.cfg.URLs, k)
			dialed := &hello{Incarnation: 9, Features: 1}
			p.recordHello(&controlStream{theirs: dialed}, false)
			p.out, p.theirs =
				&controlStream{theirs: dialed, authenticated: proven, done: make(chan struct{})},
				issuedToken{randomBytes(tokenLen), 9}
			if proven {
				p.verified = 9
			}
			p.recordHello(&controlStream{theirs: &hello{Incarnation: 5, Features: testFeatures}}, true)
			want := Process{Incarnation: 5, Features: testFeatures, Proven: true, Answered: true, Newest: 5, Disowned: true}
			if proven {
				want.Newest, want.Disowned = 9, false
			}
			if first := (Process{Incarnation: 9, Newest: 9}); len(k.met) != 2 || k.met[0] != first || k.met[1] != want {
				t.Errorf("handler got %+v, want %+v and %+v", k.met, first, want)
			}
			if (p.theirs.token != nil) != proven {
				t.Errorf("token of the higher incarnation kept = %v, want the opposite", !proven)
			}
		})
	}
}

// A recreated peer keeps its tokens only if its URLs are unchanged.
func TestAuthTokensAreRestoredOnlyForSameURLs(t *testing.T) {
	virtual(t, func(t *testing.T) {
		members := startMembers(t, options{}, options{})
		a, b := members[0], members[1]
		was := a.peer(b.id)
		again, elsewhere := a.NewPeer(b.id, b.cfg.URLs, new(testHandler)), a.NewPeer(b.id, a.cfg.URLs, new(testHandler))
		if !again.Restore(was.Tokens()) || string(again.token) != string(was.token) || again.Proof("x") == nil {
			t.Error("tokens were not restored for unchanged URLs")
		}
		if elsewhere.Restore(was.Tokens()) || string(elsewhere.token) == string(was.token) || elsewhere.Proof("x") != nil {
			t.Error("tokens were restored for a different URL")
		}
	})
}

// Both members compute the same proof, and the proof depends on the purpose.
func TestBothMembersComputeSameAuthenticationProof(t *testing.T) {
	virtual(t, func(t *testing.T) {
		members := startMembers(t, options{}, options{})
		a, b := members[0].peer(2), members[1].peer(1)
		poll.Until(t, "both members have dialed", func() bool { return a.Dialed() && b.Dialed() })
		if shown := a.Proof("post"); shown == nil || string(shown) != string(b.ExpectedProof("post")) ||
			string(shown) == string(b.ExpectedProof("other")) {
			t.Error("Proof does not match ExpectedProof, or does not depend on the purpose")
		}
	})
}

// The real peer dials while an impostor with a higher incarnation is on record, so its
// authentication token is ignored at first. When the impostor has been discarded and the peer's
// stream is installed, the token must be stored, or the two members would never agree on keys.
func TestRealPeerTokenIsStoredAfterImpostorIsDiscarded(t *testing.T) {
	impostor := &hello{Incarnation: 9, Token: make([]byte, tokenLen)}
	peer := &controlStream{theirs: &hello{Incarnation: 5, Token: bytes.Repeat([]byte{1}, tokenLen)}}
	p := &Peer{}
	p.keepToken(impostor)
	p.keepToken(peer.theirs)
	if p.theirs.incarnation != 9 {
		t.Fatalf("stored the token of incarnation %d, want 9", p.theirs.incarnation)
	}
	if !p.disown(5) { // incarnation 5 responded at the peer's URL
		t.Fatal("the impostor's incarnation was not discarded")
	}
	p.setOutbound(peer)
	if p.theirs.incarnation != 5 || !bytes.Equal(p.theirs.token, peer.theirs.Token) {
		t.Errorf("token = %+v, want the token of incarnation 5", p.theirs)
	}
}
