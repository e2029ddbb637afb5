package reach

import (
	"testing"
	"time"
)

// silentFrom is when UDP stops being acknowledged.
const silentFrom = 20 * second

func newRouterWithPeer(rtt time.Duration) *Router {
	r := NewRouter(Config{Self: 1, Ports: []Fabric{{Datagrams: true}, {Stream: true}}}, 0)
	r.AddPeer(0, 2, false)
	r.Link(0, 2, udp, true)
	r.Link(0, 2, stream, true)
	r.Sample(0, 2, udp, Sample{RTT: rtt})
	return r
}

func observeLateAck(r *Router, at time.Duration) {
	r.Observe(at, Activity{Peer: 2, Route: udp, UnackedSince: at - 300*ms})
	r.Observe(at, Activity{Peer: 2, Route: udp})
}

func always(time.Duration) bool { return true }

// timeUntilFallback lets UDP go unacknowledged for a second, and returns when the route left it, or never.
// The peer acknowledges the rows on the stream at the times for which runs is true. Only the first row is
// sent without a request from the router.
func timeUntilFallback(r *Router, loadDelay time.Duration, runs func(elapsed time.Duration) bool) time.Duration {
	const start, ackDelay = silentFrom, 20 * ms

	rtt := r.Peer(2).minRTT
	activity := Activity{Peer: 2, Route: udp, UnackedSince: start, LoadDelay: loadDelay}
	ackAt := start + AckOverdueAfter + rtt + ackDelay
	for now := start; now < start+second; now += ms {
		acks := now >= ackAt && runs(now-start)
		if acks {
			activity.AckedElsewhere = now
			ackAt = never
		}
		if acks || now >= r.Deadline() {
			r.Observe(now, activity)
			r.Advance(now)
		}

		route, extra := r.RowPorts(now, 2)
		if route != udp {
			return now - start
		}
		if r.Take().Broadcast && extra == stream {
			ackAt = min(ackAt, now+rtt+ackDelay)
		}
	}
	return never
}

// The switch must come long before the port reports the link down, but not before a retransmission has had
// a chance to succeed.
func TestRouteLeavesUDPThatDropsEverything(t *testing.T) {
	for _, rtt := range []time.Duration{ms, 50 * ms} {
		earliest := ackTimeout + queueFactor*rtt
		latest := earliest + roundLength + rtt

		r := newRouterWithPeer(rtt)
		took := timeUntilFallback(r, 0, always)
		if took < earliest || took > latest {
			t.Errorf("with an RTT of %v, the route changed after %v, want %v to %v", rtt, took, earliest, latest)
		}

		r.Sample(silentFrom+took+trialDuration, 2, stream, Sample{Span: trialDuration, Frames: 100})
		if r.Peer(2).Route() != stream {
			t.Error("the route left the stream after the trial")
		}
		r.Sample(silentFrom+took+trialBackoff, 2, stream, Sample{Span: second, Frames: 100})
		if r.Peer(2).Route() != udp {
			t.Error("the route did not return to UDP after the backoff")
		}
	}
}

func TestBusyPeerKeepsItsRoute(t *testing.T) {
	for name, runs := range map[string]func(time.Duration) bool{
		"never runs":                         func(time.Duration) bool { return false },
		"answers once and stalls":            func(at time.Duration) bool { return at < 50*ms },
		"resumes and reads the stream first": func(at time.Duration) bool { return at > 950*ms },
		"does both":                          func(at time.Duration) bool { return at < 50*ms || at > 980*ms },
	} {
		if took := timeUntilFallback(newRouterWithPeer(ms), 0, runs); took != never {
			t.Errorf("the peer %s: the route changed after %v", name, took)
		}
	}
}

func TestSignsOfBusyMemberPostponeFallbackWithinBounds(t *testing.T) {
	for _, tc := range []struct {
		name       string
		lateAckAge time.Duration
		loadDelay  time.Duration
		want       time.Duration
	}{
		{name: "recent late ack", lateAckAge: second, want: maxBusyAckTimeout},
		{name: "old late ack", lateAckAge: lateAckMemory, want: ackTimeout},
		{name: "load", lateAckAge: lateAckMemory, loadDelay: 300 * ms, want: 300 * ms},
	} {
		r := newRouterWithPeer(ms)
		observeLateAck(r, silentFrom-tc.lateAckAge)

		took := timeUntilFallback(r, tc.loadDelay, always)
		if took < tc.want || took > tc.want+2*roundLength {
			t.Errorf("%s: the route changed after %v, want %v", tc.name, took, tc.want)
		}
	}
}

func TestRowIsNotSentTwiceWhileLoadIsKnownToDelayAcks(t *testing.T) {
	r := newRouterWithPeer(ms)
	sentTwice := func(now, waited time.Duration) bool {
		r.Observe(now, Activity{Peer: 2, Route: udp, UnackedSince: now - waited, LoadDelay: 400 * ms})
		_, extra := r.RowPorts(now, 2)
		return extra == stream
	}

	if !sentTwice(2*second, 30*ms) {
		t.Error("the first overdue ack caused no copy")
	}
	observeLateAck(r, 3*second)
	if sentTwice(4*second, 100*ms) {
		t.Error("a usual delay caused a copy")
	}
	if !sentTwice(5*second, 201*ms) {
		t.Error("no copy was sent after half of the time for which the peer waits")
	}
}
