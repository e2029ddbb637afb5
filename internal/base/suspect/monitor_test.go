package suspect

import (
	"fmt"
	"testing"
	"time"
)

const (
	ms   = time.Millisecond
	beat = 20 * ms
	// least is the suspicion threshold of a member whose heartbeats are never late.
	least = MissedBeats * beat
)

var limits = Limits{After: 50 * ms, Max: time.Second}

// simulatedPeer feeds heartbeats to a Monitor and sets Silent as the monitor's owner would.
type simulatedPeer struct {
	Monitor
	now time.Duration
}

// after records a heartbeat that arrives d after the previous one.
func (h *simulatedPeer) after(d time.Duration) (falselySuspected bool) {
	h.now += d
	h.Silent = d > h.SuspectAfter && h.SuspectAfter > 0
	return h.Alive(h.now, beat, limits)
}

// steady records heartbeats with the given gap for the duration d.
func (h *simulatedPeer) steady(d, gap time.Duration) {
	for range d / gap {
		h.after(gap)
	}
}

func (h *simulatedPeer) want(t *testing.T, when string, low, high time.Duration) {
	t.Helper()
	if h.SuspectAfter < low || h.SuspectAfter > high {
		t.Errorf("%s: the threshold is %v, want %v to %v", when, h.SuspectAfter, low, high)
	}
}

func TestSuspicionTimeoutFollowsHeartbeatInterval(t *testing.T) {
	var h simulatedPeer
	h.steady(memory, beat+ms)
	h.want(t, "with punctual beats", least, least)
	h.SetBeat(10*beat, limits)
	h.want(t, "with rare beats", 10*least, 10*least)
	h.SetBeat(0, limits)
	h.want(t, "without beats", limits.Max, limits.Max)
}

func TestJitterRaisesSuspicionTimeoutWithinBounds(t *testing.T) {
	var h simulatedPeer
	h.steady(5*time.Second, beat+10*ms)
	h.want(t, "with beats 10ms late", beat+80*ms, beat+80*ms)
	h.steady(5*time.Second, beat+40*ms)
	h.want(t, "with beats 40ms late", 3*least, 3*least)
	h.steady(14*time.Second, beat)
	h.want(t, "afterwards", least, least)
}

func TestSuspicionTimeoutRecoversWithinThreeSecondsOfSinglePause(t *testing.T) {
	var h simulatedPeer
	h.steady(time.Second, beat)
	if !h.after(200 * ms) {
		t.Error("the pause caused no false suspicion")
	}
	h.steady(time.Second, beat)
	h.want(t, "a second later", 400*ms, 600*ms)
	h.steady(2*time.Second, beat)
	h.want(t, "three seconds later", least, least)
}

func TestSuspicionTimeoutRecoversQuicklyAfterHourOfLateHeartbeats(t *testing.T) {
	var h simulatedPeer
	h.steady(time.Hour, 900*ms)
	h.want(t, "during the disturbance", limits.Max, limits.Max)
	h.steady(3*time.Second, beat)
	h.want(t, "three seconds later", least, 3*least)
}

// Periodic pauses must be recognized regardless of how many messages arrive between them.
func TestPeerThatPausesPeriodicallyIsNotSuspectedEveryTime(t *testing.T) {
	for _, period := range []time.Duration{time.Second, 5 * time.Second, 12 * time.Second} {
		var h simulatedPeer
		for i := range 10 {
			h.steady(period, ms)
			if h.after(300*ms) && i >= 2 {
				t.Errorf("pause %d with a period of %v caused a false suspicion", i+1, period)
			}
		}
		h.steady(3*period/2+3*time.Second, beat)
		h.want(t, "after the last pause", least, 3*least)
	}
}

func TestUnrelatedPausesDoNotKeepSuspicionTimeoutRaised(t *testing.T) {
	for _, tc := range []struct{ first, between, second time.Duration }{
		{450 * ms, 10 * time.Second, 800 * ms},
		{800 * ms, 10 * time.Second, 400 * ms},
		{400 * ms, 15 * time.Second, 400 * ms},
	} {
		var h simulatedPeer
		h.steady(time.Second, beat)
		h.after(tc.first)
		h.steady(tc.between, beat)
		h.after(tc.second)
		h.steady(3*time.Second, beat)
		h.want(t, fmt.Sprintf("three seconds after %+v", tc), least, least)
	}
}

func TestPeerThatAnnouncesNoHeartbeatsIsNeverCountedAsLate(t *testing.T) {
	var h simulatedPeer
	for range 2000 {
		h.now += 100 * ms
		h.Alive(h.now, 0, limits)
	}
	h.after(beat)
	h.want(t, "once it beats", least, least)
}

func TestSuspicionTimeoutStaysLowWhilePeerRecoversFromOutage(t *testing.T) {
	var h simulatedPeer
	h.steady(time.Second, beat)
	if h.after(2 * time.Second) {
		t.Error("a real outage counts as a false suspicion")
	}
	h.want(t, "after an absence", least, least)
	for range 5 {
		if h.after(500 * ms) {
			t.Error("a silence right after a real outage counts as a false suspicion")
		}
	}
	h.want(t, "after a stuttering return", 2*least, 3*least)
	h.steady(returnFactor*limits.Max, beat)
	if !h.after(500 * ms) {
		t.Error("a much later silence does not count as a false suspicion")
	}
	h.want(t, "after a much later silence", limits.Max, limits.Max)
}
