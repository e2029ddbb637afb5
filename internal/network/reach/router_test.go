package reach

import (
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// triangle drives the routers of members 1, 2 and 3 as the package documentation prescribes.
type triangle struct {
	t       *testing.T
	now     time.Duration
	routers map[fabric.MemberID]*Router
	cut     bool          // the direct link between 1 and 2 silently drops everything
	changes []RouteChange // of member 1
}

var corners = []fabric.MemberID{1, 2, 3}

func newTestRouter(self fabric.MemberID) *Router {
	return NewRouter(Config{
		Self:  self,
		Ports: []Fabric{{Datagrams: true, MaxFrame: 1}, {Stream: true, MaxFrame: 1}, {Relay: true, MaxFrame: 1}},
		Links: &LinkConfig{SuspectAfter: SuspectAfter, Heartbeat: 10 * ms, IdleHeartbeat: 100 * ms},
	}, 0)
}

func newTriangle(t *testing.T) *triangle {
	n := &triangle{t: t, routers: map[fabric.MemberID]*Router{}}
	for _, self := range corners {
		r := newTestRouter(self)
		for _, id := range corners {
			if id != self {
				r.AddPeer(0, id, false)
				r.Handshake(id, 1)
				r.Link(0, id, udp, true)
				r.Link(0, id, stream, true)
			}
		}
		n.routers[self] = r
	}
	return n
}

// run advances the clock by d and returns the route changes of member 1.
func (n *triangle) run(d time.Duration) []RouteChange {
	n.changes = nil
	for end := n.now + d; n.now < end; n.now += ms {
		for _, id := range corners {
			n.step(id)
		}
	}
	return n.changes
}

func (n *triangle) step(self fabric.MemberID) {
	r := n.routers[self]
	if n.now >= r.Deadline() {
		r.Advance(n.now)
	}

	out := r.Take()
	if self == 1 {
		n.changes = append(n.changes, out.Routes...)
	}
	for _, id := range out.Links {
		s, _ := r.Status(id)
		r.Link(n.now, id, relay, s.NeedsRelay && slices.Contains(s.Relays, 3))
	}
	if !out.Broadcast {
		return
	}

	row := &fabric.Row{Owner: self, Incarnation: 1, Version: uint64(n.now) + 1, Sections: r.Section()}
	for _, to := range corners {
		cut := n.cut && self != 3 && to != 3
		route, extra := r.RowPorts(n.now, to)
		for _, port := range []int{route, extra} {
			if port == None || (cut && port != relay) {
				continue
			}
			if err := n.routers[to].Row(n.now, row, port); err != nil {
				n.t.Fatal(err)
			}
		}
	}
	r.Published(n.now)
}

func TestRouterRelaysWhileLinkIsCut(t *testing.T) {
	n := newTriangle(t)
	n.run(3 * second)

	n.cut = true
	want := []RouteChange{{Peer: 2, From: udp, To: relay, Cause: CauseLink}}
	if got := n.run(500 * ms); !slices.Equal(got, want) {
		t.Fatalf("after the cut, the route changes are %v, want %v", got, want)
	}
	if got := n.run(5 * second); len(got) > 0 {
		t.Fatalf("during the cut, the route changes are %v, want none", got)
	}

	n.cut = false
	want = []RouteChange{{Peer: 2, From: relay, To: udp, Cause: CauseConnectivity}}
	if got := n.run(second); !slices.Equal(got, want) {
		t.Fatalf("after the repair, the route changes are %v, want %v", got, want)
	}
}

func TestRouterGivesUpLinkTableBeyondMaxLinkPeers(t *testing.T) {
	r := newTestRouter(100)
	for id := range fabric.MemberID(MaxLinkPeers) {
		r.AddPeer(ms, id+1, false)
		r.Link(ms, id+1, udp, true)
	}
	if got := len(r.Section()); got != MaxSectionLen {
		t.Errorf("the full section has %d bytes, want %d", got, MaxSectionLen)
	}

	r.AddPeer(ms, 99, false)
	if s, _ := r.Status(99); !s.Direct || r.Section() != nil {
		t.Errorf("with too many peers, Direct = %v and Section() = %x, want true and nil", s.Direct, r.Section())
	}
}

// timeUntilRelay lets member 3 report that it hears 1 and 2, and returns when member 1 wants a relay to member 2. It
// calls each at every millisecond, and gives up after a second.
func timeUntilRelay(t *testing.T, n *triangle, each func(r *Router, now time.Duration)) time.Duration {
	t.Helper()
	n.cut = true
	r := n.routers[1]

	began := n.now
	for !r.Peer(2).needsRelay() && n.now-began < second {
		each(r, n.now)
		n.run(ms)
	}
	return n.now - began
}

func TestPeerWhoseRowsArriveLateIsNotRelayedUntilItAsks(t *testing.T) {
	n := newTriangle(t)
	n.run(3 * second)

	// The rows of member 2 arrive, but say that it does not hear member 1.
	late := func(r *Router, now time.Duration) {
		if now%(30*ms) != 0 {
			return
		}
		row := &fabric.Row{Owner: 2, Incarnation: 1, Version: uint64(now) + 1, Sections: n.routers[2].Section()}
		if err := r.Row(now, row, udp); err != nil {
			t.Fatal(err)
		}
	}
	n.routers[2].Link(n.now, 1, relay, false)
	if took := timeUntilRelay(t, n, late); took < second {
		t.Errorf("a relay was wanted after %v, although rows arrive", took)
	}

	r := n.routers[1]
	r.Link(n.now, 2, relay, true)
	if route := r.Peer(2).Route(); route != relay {
		t.Errorf("the route is %d after the peer has opened a relay connection, want the relay", route)
	}
}

func TestMemberWhoseHeartbeatsAreLateWaitsLongerForRelay(t *testing.T) {
	prompt := newTriangle(t)
	prompt.run(3 * second)
	usual := timeUntilRelay(t, prompt, func(*Router, time.Duration) {})

	const delay = 100 * ms
	busy := newTriangle(t)
	busy.run(3 * second)
	busy.routers[1].table.ownDelay.record(busy.now, delay)
	took := timeUntilRelay(t, busy, func(*Router, time.Duration) {})

	if want := usual + queueFactor*delay; took != want {
		t.Errorf("the busy member wanted a relay after %v, want %v", took, want)
	}
}

func TestEarlyAdvancePostponesTheDetector(t *testing.T) {
	n := newTriangle(t)
	n.run(time.Minute)

	r := n.routers[1]
	for range 100 {
		n.run(10 * ms)
		r.Advance(n.now)
		if wait := r.table.detector.Deadline() - n.now; wait < r.cfg.Links.IdleHeartbeat {
			t.Fatalf("the detector is due %v after Advance, which is before the next heartbeat", wait)
		}
	}
}
