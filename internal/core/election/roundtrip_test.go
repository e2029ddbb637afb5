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
