package engine

import (
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// outsiderRow is the row of a member that is in no view, and asks for one.
func outsiderRow(t *testing.T) *fabric.Row {
	t.Helper()
	b, err := barrier.New(barrier.Settings{Self: 2, Incarnation: 1, Config: barrier.Config{Epoch: 1, Voters: []fabric.MemberID{1}}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return &fabric.Row{Owner: 2, Incarnation: 1, Version: 1, Sections: b.AppendSection(nil)}
}

// sendsView reports whether a stranger is told of views.
func (p *testEngine) sendsView(row *fabric.Row, port int) (told bool) {
	p.t.Helper()
	p.pass(time.Minute) // strangers are told seldom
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

// inView waits for a view of this member alone.
func (p *testEngine) inView() {
	p.t.Helper()
	p.beginViews(1)
	for end := p.at + time.Minute; ; p.pass(10 * ms) {
		if p.Take().Save != nil {
			p.Saved(p.now())
		}
		if _, is := p.barrier().View(); is {
			return
		}
		if p.at > end {
			p.t.Fatal("there is no view")
		}
	}
}

// TestPeerRelayedBeforeViewsBeginReceivesView: a peer that was reached by relays before this member took part in views is told of them.
func TestPeerRelayedBeforeViewsBeginReceivesView(t *testing.T) {
	for _, reached := range []bool{false, true} {
		e := newTestEngine(t, 1, nil)
		e.AddPeer(e.now(), 2, false)
		e.Met(e.now(), 2, 1, Features{Ordered: true})
		e.Link(e.now(), 2, relay, reached)
		e.inView()
		if got := e.sendsView(outsiderRow(t), relay); got != reached {
			t.Errorf("a relay reaches it: %v, it is told: %v", reached, got)
		}
	}
}

// TestPeerIsReachableWhileAnyPortIsUp: whatever ports say of a peer, and in whichever order, it is reached for as long as one of them
// reaches it.
func TestPeerIsReachableWhileAnyPortIsUp(t *testing.T) {
	e := newTestEngine(t, 1, nil)
	e.AddPeer(e.now(), 2, false)
	e.Met(e.now(), 2, 1, Features{Ordered: true})
	e.inView()
	row, up := outsiderRow(t), [2]bool{}
	for i := range 64 {
		port := i >> 1 & 1
		up[port] = i>>2%3 != 0
		e.Link(e.now(), 2, port, up[port])
		if got, want := e.sendsView(row, stream), up[0] || up[1]; got != want {
			t.Errorf("step %d: ports reach it: %v, it is told: %v", i, up, got)
		}
	}
}

// TestLinkOfReaddedPeerIsReported: a peer that is added again is told of its link, also when nothing has changed while it was
// gone; and it is not forgotten that it was heard before, if it is reached under the same URLs.
func TestLinkOfReaddedPeerIsReported(t *testing.T) {
	for _, same := range []bool{true, false} {
		e := newTestEngine(t, 1, withLinks, 2)
		e.peer(2).reach.Heard(e.at, true, false)
		e.RemovePeer(e.now(), 2)
		e.Take()
		e.AddPeer(e.now(), 2, same)
		if e.peer(2).reach.Knew() != same {
			t.Errorf("with the same URLs: %v; it was heard before: %v", same, !same)
		}
		e.pass(time.Second)
		if links := e.Take().Links; !slices.Contains(links, 2) {
			t.Errorf("news are of %v, want some of member 2", links)
		}
	}
}

// TestIdleEngineHasFewDeadlines: a member that nobody wants anything of is woken seldom.
func TestIdleEngineHasFewDeadlines(t *testing.T) {
	e := newTestEngine(t, 1, func(c *Config) { arbitrated(c); withLinks(c) }, 2, 3)
	e.beginViews(1, 2, 3)
	e.elect(1, 2, 3)
	e.pass(10 * time.Second)
	inputs := 0
	for end := e.at + time.Second; e.at < end; inputs++ {
		due := e.Deadline()
		if due <= e.at {
			t.Fatalf("at %v it wants to be called at %v", e.at, due)
		}
		e.at = due
		e.Advance(e.now())
		e.published()
		e.resent()
		e.Take()
	}
	t.Logf("%d deadlines in a second", inputs)
	if inputs > 200 {
		t.Errorf("%d deadlines in a second", inputs)
	}
}

func withLinks(c *Config) {
	c.Links = &LinkConfig{SuspectAfter: SuspectAfter, Heartbeat: 10 * ms, IdleHeartbeat: 200 * ms}
}
