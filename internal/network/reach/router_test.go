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
