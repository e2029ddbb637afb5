package engine

import (
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// outsiderRow returns the row of member 2, which is in no view and asks to join one.
func outsiderRow(t *testing.T) *fabric.Row {
	t.Helper()
	b, err := viewchange.New(viewchange.Settings{
		Self:        2,
		Incarnation: 1,
		Config:      viewchange.Config{Epoch: 1, Voters: []fabric.MemberID{1}},
	}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return &fabric.Row{Owner: 2, Incarnation: 1, Version: 1, Sections: b.AppendSection(nil)}
}

// sendsView delivers a peer's row on port and reports whether the engine responds
// by sending its view to member 2.
func (p *testEngine) sendsView(row *fabric.Row, port int) (told bool) {
	p.t.Helper()
	p.pass(time.Minute) // Wait, because the view is sent to members outside of it at a limited rate.
	p.resent()
	if _, err := p.Row(p.now(), row, port, nil); err != nil {
		p.t.Fatal(err)
	}
	p.pass(0)
	for {
		a, ok := p.Next(p.now())
		if !ok {
			return told
		}
		told = told || a.Order != nil && slices.Contains(a.Order.To, 2)
	}
}

// inView waits until this member has installed a view that contains only itself.
func (p *testEngine) inView() {
	p.t.Helper()
	p.beginViews(1)
	for end := p.at + time.Minute; ; p.pass(10 * ms) {
		if p.Take().Save != nil {
			p.Saved(p.now())
		}
		if _, is := p.endpoint.ViewChange().View(); is {
			return
		}
		if p.at > end {
			p.t.Fatal("no view was installed within a minute")
		}
	}
}

// A peer whose relay link came up before BeginViews must still receive the view.
func TestPeerConnectedThroughRelayAtStartupReceivesMembershipView(t *testing.T) {
	for _, reached := range []bool{false, true} {
		e := newTestEngine(t, 1, nil)
		e.AddPeer(e.now(), 2, false)
		e.Handshake(e.now(), 2, 1, Features{Ordered: true})
		e.Link(e.now(), 2, relay, reached)
		e.inView()
		if got := e.sendsView(outsiderRow(t), relay); got != reached {
			t.Errorf("relay link up = %v, but view sent = %v", reached, got)
		}
	}
}

// A peer must count as reachable while any port's link is up, whatever the order of link events.
func TestPeerIsReachableWhileAnyPortIsUp(t *testing.T) {
	e := newTestEngine(t, 1, nil)
	e.AddPeer(e.now(), 2, false)
	e.Handshake(e.now(), 2, 1, Features{Ordered: true})
	e.inView()
	row, up := outsiderRow(t), [2]bool{}
	for i := range 64 {
		port := i >> 1 & 1
		up[port] = i>>2%3 != 0
		e.Link(e.now(), 2, port, up[port])
		if got, want := e.sendsView(row, stream), up[0] || up[1]; got != want {
			t.Errorf("step %d: links up = %v, but view sent = %v", i, up, got)
		}
	}
}

// The link of a peer that is added again must be reported even if it has not changed. If the peer's
// URLs are the same, the engine must remember that the link has worked before.
func TestLinkStateIsReportedAgainAfterPeerIsRemovedAndAdded(t *testing.T) {
	for _, same := range []bool{true, false} {
		e := newTestEngine(t, 1, withLinks, 2)
		e.linkBothWays(2)
		e.RemovePeer(e.now(), 2)
		e.Take()
		e.AddPeer(e.now(), 2, same)
		if e.peers.get(2).reach.EverLinked() != same {
			t.Errorf("same URLs = %v, but EverLinked() = %v", same, !same)
		}
		e.pass(time.Second)
		if links := e.Take().Links; !slices.Contains(links, 2) {
			t.Errorf("Output.Links = %v, want it to contain member 2", links)
		}
	}
}

func TestIdleEngineNeedsFewTimerWakeups(t *testing.T) {
	e := newTestEngine(t, 1, func(c *Config) { arbitrated(c); withLinks(c) }, 2, 3)
	e.beginViews(1, 2, 3)
	e.elect(1, 2, 3)
	e.pass(10 * time.Second)
	inputs := 0
	for end := e.at + time.Second; e.at < end; inputs++ {
		due := e.Deadline()
		if due <= e.at {
			t.Fatalf("at %v, Deadline() = %v, want a later time", e.at, due)
		}
		e.at = due
		e.Advance(e.now())
		e.published()
		e.resent()
		e.Take()
	}
	t.Logf("%d deadlines per second", inputs)
	if inputs > 200 {
		t.Errorf("%d deadlines per second, want at most 200", inputs)
	}
}

func withLinks(c *Config) {
	c.Links = &reach.LinkConfig{SuspectAfter: reach.SuspectAfter, Heartbeat: 10 * ms, IdleHeartbeat: 200 * ms}
}
