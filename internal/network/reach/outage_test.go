package reach

import (
	"testing"
	"time"
)

const (
	faultAt        = 10 * second
	controlTimeout = second
	checkInterval  = 250 * ms
)

// A span is a period relative to faultAt.
type span struct{ from, to time.Duration }

// gateClosesAfter observes a peer whose datagrams and stream are silent during the given spans. It returns
// when the stream is first overdue without an excuse, relative to faultAt, or never.
func gateClosesAfter(datagrams, stream []span) time.Duration {
	const idleTimeout = 2 * second

	silentSince := func(spans []span, now time.Duration) time.Duration {
		for _, s := range spans {
			if s.from <= now-faultAt && now-faultAt < s.to {
				return faultAt + s.from
			}
		}
		return 0
	}

	var o Outage
	for now := faultAt - second; now < faultAt+10*second; now += checkInterval {
		c := Contact{RTT: ms, StreamTimeout: controlTimeout, StreamHeard: now}
		c.UnackedSince = silentSince(datagrams, now)
		c.DatagramsUp = c.UnackedSince == 0 || now-c.UnackedSince < idleTimeout
		if since := silentSince(stream, now); since != 0 {
			c.StreamHeard = since
		}
		c.StreamAcked = c.StreamHeard

		excused := o.Observe(now, c)
		if !excused && now-c.StreamHeard >= controlTimeout {
			return now - faultAt
		}
	}
	return never
}

func TestSilentStreamIsExcusedOnlyBySharedOutage(t *testing.T) {
	for _, tc := range []struct {
		name      string
		datagrams []span
		stream    []span
		want      time.Duration
	}{
		{
			name:      "TCP backs off after a short cut",
			datagrams: []span{{0, 650 * ms}},
			stream:    []span{{0, 1400 * ms}},
			want:      never,
		},
		{
			name:      "TCP backs off after a long cut",
			datagrams: []span{{0, 1450 * ms}},
			stream:    []span{{0, 3 * second}},
			want:      never,
		},
		{
			name:      "the cut outlasts the datagram link",
			datagrams: []span{{0, never}},
			stream:    []span{{0, never}},
			want:      2 * second,
		},
		{
			name:   "only the stream is blocked",
			stream: []span{{0, never}},
			want:   controlTimeout,
		},
		{
			name:      "the stream is blocked when the datagrams recover",
			datagrams: []span{{0, 1500 * ms}},
			stream:    []span{{1500 * ms, never}},
			want:      1500*ms + controlTimeout,
		},
		{
			name:      "the stream is blocked during a cut",
			datagrams: []span{{0, 1100 * ms}},
			stream:    []span{{0, never}},
			want:      2*second + controlTimeout,
		},
		{
			name:      "the stream is blocked right after a cut",
			datagrams: []span{{0, 1300 * ms}},
			stream:    []span{{0, 1400 * ms}, {1500 * ms, never}},
			want:      1500*ms + controlTimeout,
		},
		{
			name:      "further cuts follow while the stream is blocked",
			datagrams: []span{{0, 600 * ms}, {1200 * ms, 2500 * ms}},
			stream:    []span{{0, never}},
			want:      second + controlTimeout,
		},
	} {
		if got := gateClosesAfter(tc.datagrams, tc.stream); got != tc.want {
			t.Errorf("%s: the stream is overdue after %v, want %v", tc.name, got, tc.want)
		}
	}
}

func TestAckWithinRoundTripsIsNoOutage(t *testing.T) {
	c := Contact{
		DatagramsUp:   true,
		RTT:           200 * ms,
		UnackedSince:  faultAt,
		StreamHeard:   faultAt,
		StreamTimeout: controlTimeout,
	}
	if new(Outage).Observe(faultAt+2*c.RTT, c) {
		t.Error("two round trips without an ack excuse the stream")
	}
}

// The datagrams of a cut are declared lost only when it has healed.
func TestOutageLastsUntilItsEndIsObserved(t *testing.T) {
	var o Outage
	c := Contact{DatagramsUp: true, UnackedSince: faultAt, StreamHeard: faultAt, StreamTimeout: controlTimeout}
	o.Observe(faultAt+checkInterval, c)

	const ended = faultAt + 2*checkInterval
	c.UnackedSince = 0
	o.Observe(ended, c)
	o.Observe(ended+checkInterval, c)

	if !o.LastedUntil(ended) || o.LastedUntil(ended+ms) {
		t.Errorf("the outage is %+v, want it to end at %v", o, ended)
	}
}

func TestOutageStartsNoTrialAndPostponesNoneAfterIt(t *testing.T) {
	p := newTestPeer()
	lossy := Sample{Span: checkInterval, Frames: 10, Sent: 100, Retransmitted: 50, Outage: true}

	p.sample(faultAt, udp, lossy)
	p.sample(faultAt+checkInterval, udp, lossy)
	if p.Route() != udp {
		t.Fatal("the losses of an outage have started a trial")
	}

	lossy.Outage = false
	p.sample(faultAt+2*checkInterval, udp, lossy)
	if p.Route() != stream {
		t.Error("losses that continue after an outage have started no trial")
	}
}

func TestSnapshotsUseDatagramsUntilTheStreamHasRecoveredFromAnOutage(t *testing.T) {
	const peer = 2
	r := newTestRouter(1)
	r.AddPeer(0, peer, false)
	p := r.peer(peer)
	p.setLink(0, stream, true)
	p.setLink(0, udp, true)
	p.SetConnectivity(0, true, false)

	var o Outage
	expect := func(now, streamAcked time.Duration, want int) {
		t.Helper()
		r.Observe(now, Activity{Peer: peer, Route: udp, StreamBacksOff: o.StreamBacksOff(streamAcked)})
		if got := r.BulkPort(now, peer, 1); got != want {
			t.Errorf("at %v, snapshots use port %d, want %d", now, got, want)
		}
	}
	expect(faultAt, faultAt, stream)

	o.Observe(faultAt+checkInterval, Contact{
		DatagramsUp:   true,
		UnackedSince:  faultAt,
		StreamAcked:   faultAt,
		StreamHeard:   faultAt,
		StreamTimeout: controlTimeout,
	})
	expect(faultAt+second, faultAt, udp)
	expect(faultAt+2*second, faultAt+2*second, stream)
}
