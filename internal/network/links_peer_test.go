package network

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/http/httptest"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/shm"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testcert"
	"github.com/raftdv/dv/internal/network/bootstrap"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/network/session"
)

// Time during which this process was stalled does not count as a peer's silence, but later silence
// does.
func TestLocalStallDoesNotCountAsPeerSilence(t *testing.T) {
	l := new(Links)
	now := time.Now()
	for _, c := range []struct {
		name string
		// how long ago the peer was last heard and the last local stall was detected; 0 means never
		heard, late time.Duration
		want        bool
	}{
		{"never heard", 0, time.Minute, false},
		{"heard", time.Minute, 0, true},
		{"silent", 2 * time.Hour, 0, false},
		{"silent during a recent stall", time.Hour + time.Second, time.Hour - 5*time.Second, true},
		{"silent long after a stall", 2 * time.Hour, time.Hour + time.Minute, false},
		{"silent for longer than the stall explains", 2 * time.Hour, time.Minute, false},
	} {
		var heard time.Time
		if c.heard != 0 {
			heard = now.Add(-c.heard)
		}
		l.lastStall.Clear()
		if c.late != 0 {
			l.lastStall.Set(now.Add(-c.late))
		}
		if got := l.heardWithin(heard, time.Hour); got != c.want {
			t.Errorf("%s: heardWithin() = %v, want the opposite", c.name, got)
		}
	}
}

// linksPeerHandler is the handler of a peer that is never started.
type linksPeerHandler struct {
	PeerHandler
	status          reach.Status
	sessionFailures int
}

func (h *linksPeerHandler) SessionFailed()                        { h.sessionFailures++ }
func (h *linksPeerHandler) Status() (reach.Status, time.Duration) { return h.status, 0 }

// linksIdlePeer returns a peer of port that does not dial.
func linksIdlePeer(port *Port) (*Peer, *linksPeerHandler) {
	h := new(linksPeerHandler)
	return port.links.NewPeer(99, []url.URL{{Scheme: "http", Host: "127.0.0.1:1"}}, h), h
}

// Shared memory cannot reach a peer on another host. That is the normal case, and not a failure.
func TestSessionFailureIsReportedUnlessPeerIsOnAnotherHost(t *testing.T) {
	linksVirtual(t, "http", 1, func(t *testing.T, configs []Config) {
		p, h := linksIdlePeer(linksOpenAll(t, configs)[0])
		for want, why := range []error{session.ErrOtherHost, errors.New("the peer does not offer it")} {
			p.reportNoSession(p.links.fabrics[0], why)
			if h.sessionFailures != want {
				t.Errorf("%v: reported %d failures, want %d", why, h.sessionFailures, want)
			}
		}
	})
}

// The state shows why a port has no link to a peer. A reason that needs an operator's attention is
// also reported, once.
func TestLinkSetupFailureIsReportedOnce(t *testing.T) {
	linksVirtual(t, "http", 1, func(t *testing.T, configs []Config) {
		p, h := linksIdlePeer(linksOpenAll(t, configs)[0])
		for _, c := range []struct {
			why  error
			told int
		}{
			{shm.ErrNotEstablished, 0},
			{fmt.Errorf("%w: no memory", shm.ErrNotReady), 1},
			{fmt.Errorf("%w: no memory", shm.ErrNotReady), 1},
			{fmt.Errorf("%w: no port", shm.ErrNotReady), 2},
		} {
			p.linkSetupFailed(p.links.fabrics[0], c.why)
			if h.sessionFailures != c.told {
				t.Errorf("%v: reported %d times, want %d", c.why, h.sessionFailures, c.told)
			}
			if got := p.State().Links[0].DownReason; !errors.Is(got, c.why) {
				t.Errorf("DownReason = %v, want %v", got, c.why)
			}
		}
	})
}

func TestProvisionalAndUnknownMembersAreNotUsedAsRelays(t *testing.T) {
	linksVirtual(t, "http", 3, func(t *testing.T, configs []Config) {
		port := linksOpenAll(t, configs)[0]
		port.links.peer(2).SetProvisional(true)
		p, h := linksIdlePeer(port)
		h.status = reach.Status{Up: []bool{false, false}, Relays: []fabric.MemberID{2, 3, 4}}

		if _, got := (controlHandler{peer: p}).Relays(); !slices.Equal(got, []fabric.MemberID{3}) {
			t.Errorf("relays = %v, want only member 3", got)
		}
	})
}

func TestReaddedPeerKeepsItsTokens(t *testing.T) {
	linksVirtual(t, "http", 2, func(t *testing.T, configs []Config) {
		ports := linksOpenAll(t, configs)
		a := ports[0]
		linksAwaitRoute(t, FabricStream, a, ports[1])

		before := a.links.peer(2).control.Tokens()
		a.RemovePeer(2)
		if err := a.AddPeer(2, configs[0].Peers[2]); err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(a.links.peer(2).control.Tokens(), before) {
			t.Error("the peer's tokens changed")
		}
		linksAwaitRoute(t, FabricStream, a, ports[1])
	})
}

func TestTokensOfRemovedPeersAreBounded(t *testing.T) {
	var r removedPeers[bootstrap.Tokens]
	for id := range fabric.MemberID(3 * reach.MaxFormer) {
		r.put(id, bootstrap.Tokens{})
		r.put(id, bootstrap.Tokens{})
	}
	if len(r) != reach.MaxFormer || r[0].id != 2*reach.MaxFormer {
		t.Errorf("%d peers are remembered, the oldest being %v; want the newest %d", len(r), r[0].id, reach.MaxFormer)
	}
}

// linksUDPKeys returns the keys that udp uses with p, or none if there are none yet.
func linksUDPKeys(p *Peer) bootstrap.Keys {
	p.sessions.mu.Lock()
	defer p.sessions.mu.Unlock()
	if p.sessions.agreed == (bootstrap.Agreed{}) {
		return bootstrap.Keys{}
	}
	s, _ := p.sessions.agreed.Session(FabricUDP)
	return s.Keys
}

func TestUDPKeysAreRenewedWhenURLChangesToTLSAndStayOutOfTheState(t *testing.T) {
	secure := testcert.NewAuthority("peers").Config("127.0.0.1")
	for mover := range 2 {
		configs := linksConfigs(t, "http", 2, func(addr string) (net.Listener, error) { return net.Listen("tcp", addr) })
		for i := range configs {
			configs[i].ListenUDP = "127.0.0.1:0"
			configs[i].ControlTimeout = poll.Timeout
		}

		// The TLS configuration is added before the member has anybody to dial.
		self, other := fabric.MemberID(2-mover), fabric.MemberID(1+mover)
		urls := configs[0].Peers
		configs[self-1].Peers = map[fabric.MemberID]string{self: urls[self]}
		ports := linksOpenAll(t, configs)
		a, b := ports[self-1], ports[other-1]
		a.links.server.Client.TLSClientConfig = secure
		if err := a.AddPeer(other, urls[other]); err != nil {
			t.Fatal(err)
		}
		linksAwaitRoute(t, FabricUDP, a, b)

		server := httptest.NewUnstartedServer(b.links)
		server.TLS = secure
		server.StartTLS()
		t.Cleanup(server.Close)

		toB, toA := a.links.peer(other), b.links.peer(self)
		former := linksUDPKeys(toB)
		toB.SetURLs([]url.URL{{Scheme: "https", Host: server.Listener.Addr().String()}})
		poll.Until(t, "both members have the same new key", func() bool {
			key := linksUDPKeys(toB).Send
			return key != nil && !bytes.Equal(key, former.Send) && bytes.Equal(key, linksUDPKeys(toA).Recv)
		})
		linksAwaitRoute(t, FabricUDP, a, b)

		state := fmt.Sprintf("%+v", toB.State())
		keys := linksUDPKeys(toB)
		for _, key := range [][]byte{keys.Send, keys.Recv} {
			for _, text := range []string{fmt.Sprint(key), hex.EncodeToString(key), base64.StdEncoding.EncodeToString(key)} {
				if strings.Contains(state, text) {
					t.Errorf("State() exposes a key: %s", state)
				}
			}
		}
	}
}
