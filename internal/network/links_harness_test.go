package network

import (
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testlog"
)

// linksHandler is a fabric.Handler that ignores its input.
type linksHandler struct{}

func (linksHandler) Deliver(fabric.MemberID, []fabric.Frame) {}
func (linksHandler) Gap(fabric.MemberID, fabric.Gap)         {}
func (linksHandler) Row(fabric.MemberID, fabric.Row)         {}
func (linksHandler) Resolve([]fabric.Resolution)             {}
func (linksHandler) Link(fabric.MemberID, fabric.LinkState)  {}

// linksVirtual runs f in virtual time, with the configurations of members 1 to n on a network in
// memory. They share one map of peers.
func linksVirtual(t *testing.T, scheme string, n int, f func(*testing.T, []Config)) {
	synctest.Test(t, func(t *testing.T) {
		// The clock stops when the test ends, so let the goroutines that wait for a timeout exit first.
		t.Cleanup(func() { time.Sleep(time.Minute) })

		network := new(memnet.Network)
		configs := linksConfigs(t, scheme, n, network.Listen)
		for i := range configs {
			configs[i].Dial = network.Dial
		}
		f(t, configs)
	})
}

// linksConfigs returns the configurations of members 1 to n.
func linksConfigs(t *testing.T, scheme string, n int, listen func(string) (net.Listener, error)) []Config {
	t.Helper()

	peers := map[fabric.MemberID]string{}
	var configs []Config
	for i := range fabric.MemberID(n) {
		l, err := listen("127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })

		peers[i+1] = scheme + "://" + l.Addr().String()
		configs = append(configs, Config{Peers: peers, Listener: l, Logger: testlog.Slog(t, slog.LevelError)})
	}
	return configs
}

// linksOpen opens a member, which is closed when the test ends.
func linksOpen(t *testing.T, id fabric.MemberID, protocol string, cfg Config) *Port {
	t.Helper()

	p, err := Open(Identity{ID: id, Incarnation: 1, Protocol: protocol}, cfg, linksHandler{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p
}

// linksOpenAll opens members 1 to len(configs).
func linksOpenAll(t *testing.T, configs []Config) (ports []*Port) {
	t.Helper()
	for i, cfg := range configs {
		ports = append(ports, linksOpen(t, fabric.MemberID(i+1), "", cfg))
	}
	return ports
}

// linksAwaitRoute waits until a and b reach each other over the named fabric.
func linksAwaitRoute(t *testing.T, route string, a, b *Port) {
	t.Helper()
	poll.NoError(t, "the members use "+route, func() error {
		for _, s := range []PeerState{a.Peers()[b.self.ID], b.Peers()[a.self.ID]} {
			if s.Route != route {
				return fmt.Errorf("%+v", s)
			}
		}
		return nil
	})
}

// linksAwaitDialError waits until p's dial to a peer fails with the given text.
func linksAwaitDialError(t *testing.T, p *Port, peer fabric.MemberID, text string) {
	t.Helper()
	poll.Until(t, "the dial fails with "+text, func() bool { return strings.Contains(p.Peers()[peer].DialError, text) })
}
