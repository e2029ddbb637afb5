package reach

import (
	"testing"
	"time"
)

const (
	udp = iota
	stream
	relay
)

const ms, second = time.Millisecond, time.Second

func newTestPeer() *Peer {
	p := newPeer([]Fabric{{Datagrams: true, MaxFrame: 4 << 20}, {Stream: true, MaxFrame: 32 << 20}, {Relay: true, MaxFrame: 32 << 20}})
	p.setLink(0, stream, true)
	p.setLink(0, udp, true)
	p.SetConnectivity(0, true, false)
	p.heard(1)
	return &p
}

// step is an event and the route expected after it.
type step struct {
	at    time.Duration
	do    func(p *Peer, now time.Duration)
	route int
}

func down(fabric int) func(*Peer, time.Duration) {
	return func(p *Peer, now time.Duration) { p.setLink(now, fabric, false) }
}

func up(fabric int) func(*Peer, time.Duration) {
	return func(p *Peer, now time.Duration) { p.setLink(now, fabric, true) }
}

func heard(p *Peer, now time.Duration) { p.SetConnectivity(now, true, false) }

// cut reports that the two members do not hear each other, but a third member hears both.
func cut(p *Peer, now time.Duration) { p.SetConnectivity(now, false, true) }

func acked(p *Peer, now time.Duration) { p.acked(now) }

func wait(*Peer, time.Duration) {}

func TestRouteFollowsLinkState(t *testing.T) {
	for name, steps := range map[string][]step{
		"first fabric that is up is used": {
			{1 * second, down(udp), stream},
			{2 * second, down(stream), None},
			{3 * second, up(relay), relay},
			{4 * second, up(stream), stream},
			{5 * second, up(udp), udp},
		},
		"failed link is relayed": {
			{0, up(relay), udp},
			{1000 * ms, cut, udp}, {1039 * ms, wait, udp}, {1040 * ms, wait, relay},
			{3000 * ms, down(udp), relay}, {3000 * ms, down(stream), relay},
			{5000 * ms, up(stream), relay}, {5000 * ms, up(udp), relay},
			{5100 * ms, heard, relay}, {5299 * ms, wait, relay}, {5300 * ms, wait, udp},
			// The wait before relaying is still 40ms, because the link had failed and was not just
			// slow.
			{9000 * ms, cut, udp}, {9040 * ms, wait, relay},
		},
		"relay that opens after the peer is heard again is used only at the next cut": {
			{at: 1000 * ms, do: cut, route: udp},
			{at: 1040 * ms, do: wait, route: udp},
			{at: 1100 * ms, do: heard, route: udp},
			{at: 1110 * ms, do: up(relay), route: udp},
			{at: 1200 * ms, do: cut, route: udp},
			{at: 1200 * ms, do: wait, route: relay},
		},
		"detour disappears before it is used": {
			{0, up(relay), udp},
			{1000 * ms, cut, udp},
			{1030 * ms, func(p *Peer, now time.Duration) { p.SetConnectivity(now, false, false) }, udp},
			{2000 * ms, wait, udp},
		},
		"slow link extends the relay delay": {
			{0, up(relay), udp},
			{1000 * ms, cut, udp}, {1010 * ms, acked, udp}, {1050 * ms, wait, relay}, {1300 * ms, heard, relay}, {1500 * ms, wait, udp},
			// The wait before relaying is now minRelayDelay plus twice the earlier silence of 300ms.
			{2000 * ms, cut, udp}, {2639 * ms, wait, udp}, {2640 * ms, wait, relay},
			{2700 * ms, heard, relay}, {2900 * ms, wait, udp},
			// After several healthy minutes, the wait before relaying is back to 40ms.
			{6 * 60 * second, wait, udp}, {6 * 60 * second, cut, udp}, {6*60*second + 40*ms, wait, relay},
		},
		"flapping link does not extend the relay delay": {
			{0, up(relay), udp},
			{1000 * ms, cut, udp}, {1040 * ms, wait, relay}, {1290 * ms, acked, relay}, {1300 * ms, heard, relay}, {1500 * ms, wait, udp},
			{1600 * ms, cut, udp}, {1640 * ms, wait, relay},
		},
		"acks postpone relaying": {
			{0, up(relay), udp}, {1000 * ms, cut, udp}, {1030 * ms, acked, udp}, {1069 * ms, acked, udp},
			{1108 * ms, wait, udp}, {1109 * ms, wait, relay},
		},
		"acks postpone relaying by a limited time": {
			{0, up(relay), udp},
			{1000 * ms, cut, udp},
			{1010 * ms, func(p *Peer, _ time.Duration) { p.acked(3500 * ms) }, udp},
			{3039 * ms, wait, udp},
			{3040 * ms, wait, relay},
		},
		"queueing delay extends the relay delay": {
			{0, up(relay), udp},
			{500 * ms, func(p *Peer, now time.Duration) { p.sample(now, udp, Sample{RTT: 10 * ms}) }, udp},
			{750 * ms, func(p *Peer, now time.Duration) { p.sample(now, udp, Sample{RTT: 110 * ms}) }, udp},
			{1000 * ms, cut, udp}, {1439 * ms, wait, udp}, {1440 * ms, wait, relay},
		},
		"new process gets the startup delay": {
			{0, func(p *Peer, _ time.Duration) { p.restarted() }, udp}, {0, up(relay), udp},
			{1000 * ms, cut, udp}, {1999 * ms, wait, udp}, {2000 * ms, wait, relay},
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := newTestPeer()
			for _, s := range steps {
				if next := p.advance(s.at); next != 0 && next <= s.at {
					t.Errorf("Advance(%v) = %v, want zero or a later time", s.at, next)
				}
				if s.do(p, s.at); p.Route() != s.route {
					t.Fatalf("at %v: Route() = %d, want %d", s.at, p.Route(), s.route)
				}
			}
		})
	}
}

// performance describes the simulated behavior of a fabric.
type performance struct {
	frames      uint64 // frames acknowledged per second
	lossPercent uint64 // percentage of datagrams retransmitted
}

// run feeds p four samples per second. It returns the time spent on the stream and the number of
// route changes.
func run(p *Peer, from, until time.Duration, by [2]performance) (onStream time.Duration, changes int) {
	const every = 250 * ms
	for now := from; now < until; now += every {
		route := p.Route()
		w := by[route]
		p.sample(now, route, Sample{Span: every, Frames: w.frames / 4, RTT: ms, Sent: 100, Retransmitted: w.lossPercent})
		if route == stream {
			onStream += every
		}
		if p.Route() != route {
			changes++
		}
	}
	return onStream, changes
}

var policed = [2]performance{{400, 41}, {700, 0}}

func TestLossyUDPIsReplacedByTCPOnlyIfTCPIsFaster(t *testing.T) {
	const long = 10 * 60 * second
	for _, c := range []struct {
		name        string
		by          [2]performance
		least, most float64 // expected fraction of the time on the stream
		changes     int
	}{
		{"healthy link", [2]performance{{4000, 0}, {8000, 0}}, 0, 0, 0},
		{"idle", [2]performance{{0, 0}, {0, 0}}, 0, 0, 0},
		{"10% loss that slows the stream more", [2]performance{{2000, 10}, {400, 0}}, 0.001, 0.02, 20},
		{"datagrams are rate-limited", policed, 0.9, 0.995, 20},
		{"a slow link", [2]performance{{8, 2}, {8, 0}}, 0, 0, 0},
		{"a slow and lossy link", [2]performance{{8, 10}, {8, 0}}, 0.001, 0.05, 20},
	} {
		t.Run(c.name, func(t *testing.T) {
			on, changes := run(newTestPeer(), 0, long, c.by)
			if share := on.Seconds() / long.Seconds(); share < c.least || share > c.most || changes > c.changes {
				t.Errorf("spent %.1f%% of the time on the stream with %d route changes, which is outside the expected range",
					100*share, changes)
			}
		})
	}
}

func TestHigherPacketLossTriggersFallbackToTCPSooner(t *testing.T) {
	for _, c := range []struct {
		again       uint64 // percentage of datagrams retransmitted
		least, most time.Duration
	}{{7, 1500 * ms, 2 * second}, {12, second, 1250 * ms}, {40, minLossTolerance, 500 * ms}, {100, minLossTolerance, 500 * ms}} {
		p, now := newTestPeer(), second
		for ; p.Route() == udp && now < 10*second; now += 50 * ms {
			p.sample(now, udp, Sample{Span: 50 * ms, Frames: 20, RTT: ms, Sent: 100, Retransmitted: c.again})
		}
		if took := now - second; took < c.least || took > c.most {
			t.Errorf("with %d%% loss, the trial started after %v, want %v to %v", c.again, took, c.least, c.most)
		}
	}
}

// Once datagrams are no longer rate-limited, the route must return to them within the current
// backoff.
func TestPreferredFabricIsRestoredAfterLossEnds(t *testing.T) {
	p := newTestPeer()
	run(p, 0, 60*second, policed)
	if on, _ := run(p, 60*second, 1000*second, [2]performance{{4000, 0}, {4000, 0}}); on > 90*second || p.Route() != udp {
		t.Errorf("spent %v on the stream after the limit was lifted and ended on route %d, want at most 90s and UDP", on, p.Route())
	}
	p.setLink(1000*second, stream, false)
	run(p, 1000*second, 1010*second, policed)
	if p.Route() != udp {
		t.Error("the route switched to a fabric that is down")
	}
}

func TestLargeFramesAndSnapshotsUseTCPStream(t *testing.T) {
	p := newTestPeer()
	const large = 8 << 20
	if p.RouteFor(100) != udp || p.RouteFor(large) != stream || p.RouteFor(64<<20) != None || p.anyRouteFor(large) != stream {
		t.Error("a frame that is too large for the route should use the next fabric that can carry it")
	}
	if p.bulkRoute(0, 1000) != stream {
		t.Error("snapshots should use the stream")
	}
	p.bulkLost(second)
	if p.bulkRoute(2*second, 1000) != udp || p.bulkRoute(2*second+bulkBackoff, 1000) != stream {
		t.Error("snapshots should avoid the stream for bulkBackoff after it loses a frame")
	}
	p.setLink(0, stream, false)
	if p.bulkRoute(0, 1000) != udp || p.RouteFor(large) != None {
		t.Error("with the stream down, snapshots should use UDP and large frames should have no route")
	}
}

// The TCP control stream exists even if it is not in the configured list of fabrics. It must then
// carry only frames that no other fabric can.
func TestUnconfiguredTCPStreamIsUsedOnlyAsLastResort(t *testing.T) {
	p := newPeer([]Fabric{{Datagrams: true, MaxFrame: 4 << 20}, {Stream: true, Unlisted: true, MaxFrame: 32 << 20}})
	if p.setLink(0, stream, true); p.Route() != None || p.directRoute() != None || p.anyRouteFor(100) != stream {
		t.Errorf("with only the unlisted stream up: Route() = %d, want None and the stream only as a last resort", p.Route())
	}
	p.setLink(0, udp, true)
	if p.Route() != udp || p.RouteFor(8<<20) != stream || p.bulkRoute(0, 100) != udp {
		t.Errorf("with UDP up: Route() = %d, want UDP for everything except oversized frames", p.Route())
	}
	if on, _ := run(&p, 0, 60*second, policed); on > 0 {
		t.Error("traffic was moved to a fabric that is not in the configured list")
	}
}
