package election

import (
	"testing"
	"time"
)

// Several messages in flight must not make the round trip look shorter.
func TestRoundTripIsMeasuredCorrectlyWithPipelinedMessages(t *testing.T) {
	for name, tc := range map[string]struct {
		trip     time.Duration
		interval time.Duration // between appends, and between heartbeats
		near     bool
	}{
		"near, busy":               {trip: ms, interval: 2 * ms, near: true},
		"near, idle":               {trip: ms, interval: 100 * ms, near: true},
		"far, busy":                {trip: 100 * ms, interval: 3 * ms},
		"far, idle":                {trip: 90 * ms, interval: 100 * ms},
		"just beyond the interval": {trip: 101 * ms, interval: 100 * ms},
	} {
		var r rttEstimator
		for elapsed := time.Duration(0); elapsed < time.Second; elapsed += ms {
			now := time.Second + elapsed
			if elapsed%tc.interval == 0 {
				r.appendSent(now, uint64(elapsed/tc.interval)+1)
				r.beatSent(now)
			}
			if sent := elapsed - tc.trip; sent >= 0 && sent%tc.interval == 0 {
				r.appendAnswered(now, uint64(sent/tc.interval)+1)
				r.beatAnswered(now, 20*ms)
			}
		}

		if got := r.recent(); got != tc.trip {
			t.Errorf("%s: recent() = %v, want %v", name, got, tc.trip)
		}
		if got := r.isNear(); got != tc.near {
			t.Errorf("%s: isNear() = %v, want %v", name, got, tc.near)
		}
	}
}

// A path is the way to a follower whose last two appends have waited for its disk.
type path struct {
	rttEstimator
	now time.Duration
}

const (
	pathBeat      = 20 * ms
	pathHeartbeat = 100 * ms
)

func newPath(trip, sync time.Duration) *path {
	p := &path{now: time.Second}
	for index := range uint64(2) {
		p.appendSent(p.now, index+1)
		p.now += trip + sync
		p.appendAnswered(p.now, index+1)
	}
	return p
}

// idle sends only heartbeats for three seconds, and reports whether the follower has ever counted as near. link is
// the transport's figure, or 0 if it has none.
func (p *path) idle(trip, link time.Duration) (wasNear bool) {
	for elapsed := time.Duration(0); elapsed < 3*time.Second; elapsed += ms {
		p.now += ms
		if link != 0 && elapsed%(250*ms) == 0 {
			p.linkSampled(p.now, link)
		}
		if elapsed%pathHeartbeat == 0 {
			p.beatSent(p.now)
		}
		if sent := elapsed - trip; sent >= 0 && sent%pathHeartbeat == 0 {
			p.beatAnswered(p.now, pathBeat)
		}
		wasNear = wasNear || p.isNear()
	}
	return wasNear
}

func TestOnlyTheNetworkDecidesWhetherIdleFollowerIsNear(t *testing.T) {
	for _, sync := range []time.Duration{0, 50 * ms, 150 * ms, time.Second} {
		for trip := ms; trip <= 5*pathHeartbeat+10*ms; trip += ms {
			p := newPath(trip, sync)
			wasNear := p.idle(trip, trip)
			if want := trip <= pathBeat/nearTripsPerBeat; wasNear != want || p.isNear() != want {
				t.Errorf("round trip %v, syncs of %v: near at times = %v, at the end = %v, want %v",
					trip, sync, wasNear, p.isNear(), want)
			}
		}
	}
}

func TestDoubtfulLinkSampleMakesNoDistantFollowerNear(t *testing.T) {
	const trip = pathHeartbeat + ms
	for name, link := range map[string]time.Duration{
		"the samples have ended":     0,
		"the figure is still rising": trip / 2,
	} {
		p := newPath(trip, 0)
		p.linkSampled(p.now-maxLinkSampleAge, ms)
		if p.idle(trip, link) {
			t.Errorf("%s: the follower has counted as near", name)
		}
	}
}

func TestRetransmittedAppendIsNotTimed(t *testing.T) {
	var r rttEstimator
	r.appendSent(1*ms, 5)
	r.appendSent(2*ms, 6)
	r.appendAnswered(3*ms, 4) // A response to an earlier append does not end the measurement.
	r.appendAnswered(11*ms, 6)

	r.appendSent(12*ms, 6)
	r.appendAnswered(13*ms, 6)
	if got := r.recent(); got != 10*ms {
		t.Errorf("recent() = %v, want 10ms", got)
	}
}
