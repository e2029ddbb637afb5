package reach

import (
	"testing"
	"time"
)

const testFallbackAfter = 250 * ms

// newRouterWithFallback returns a router whose only usable fabric to member 2 is udp.
func newRouterWithFallback() *Router {
	ports := []Fabric{{Datagrams: true}, {Stream: true, Unlisted: true}}
	r := NewRouter(Config{Self: 1, Ports: ports, FallbackAfter: testFallbackAfter}, 0)
	r.AddPeer(0, 2, false)
	r.Link(0, 2, udp, true)
	r.Link(0, 2, stream, true)
	return r
}

// observeSilenceAt reports that only the unlisted stream has been acknowledged since silentFrom.
func observeSilenceAt(r *Router, now time.Duration) {
	r.Observe(now, Activity{
		Peer:           2,
		Route:          r.Peer(2).Route(),
		Acked:          now,
		AckedElsewhere: now,
		AckedUsable:    silentFrom,
		UnackedSince:   silentFrom,
	})
	r.Advance(now)
}

func TestSilentPeerLosesItsRouteUntilItAcknowledges(t *testing.T) {
	r := newRouterWithFallback()
	observeSilenceAt(r, silentFrom+ms)

	due := r.Deadline()
	if want := silentFrom + testFallbackAfter; due != want {
		t.Fatalf("the deadline is %v, want %v", due, want)
	}
	observeSilenceAt(r, due)
	observeSilenceAt(r, r.Deadline())
	observeSilenceAt(r, due+second)
	if route := r.Peer(2).Route(); route != None {
		t.Errorf("the route of a silent peer is %d, want None", route)
	}
	if _, extra := r.RowPorts(due, 2); extra != stream {
		t.Errorf("rows to a silent peer use port %d, want the stream", extra)
	}

	r.Observe(due+2*second, Activity{Peer: 2, Route: None, AckedUsable: due + 2*second})
	if route := r.Peer(2).Route(); route != udp {
		t.Errorf("the route after an ack is %d, want udp", route)
	}
}

func TestMemberThatResumesAfterPauseKeepsItsRoutes(t *testing.T) {
	r := newRouterWithFallback()
	observeSilenceAt(r, silentFrom+ms)

	observeSilenceAt(r, silentFrom+second)
	if route := r.Peer(2).Route(); route != udp {
		t.Errorf("the route is %d before the sockets have been read, want udp", route)
	}
}

func TestNewLinkReturnsRouteToSilentPeer(t *testing.T) {
	r := newRouterWithFallback()
	observeSilenceAt(r, silentFrom+second)
	observeSilenceAt(r, silentFrom+2*second)

	r.Link(silentFrom+2*second, 2, udp, false)
	if _, extra := r.RowPorts(silentFrom+2*second, 2); extra != None {
		t.Errorf("rows use port %d, and thus hide the cut from the link table", extra)
	}

	r.Link(silentFrom+3*second, 2, udp, true)
	if route := r.Peer(2).Route(); route != udp {
		t.Errorf("the route is %d, want udp", route)
	}
}
