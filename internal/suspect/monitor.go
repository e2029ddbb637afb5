package suspect

import (
	"slices"
	"time"
)

// MissedBeats is the minimum number of heartbeats that a member must miss before it is suspected.
const MissedBeats = 3

// A beat is the interval at which a member intends to send heartbeats, and a delay is how much
// later than that a heartbeat arrives. The suspicion threshold is one beat plus the larger of two
// margins. Both are computed from the longest delay in each recent second:
//
//   - The pause margin is pauseFactor times the longest delay that may be about to repeat; see
//     history.pause. It can raise the threshold to Limits.Max.
//   - The jitter margin is jitterFactor times a delay that was reached in jitterRank of the last
//     jitterSlots seconds. The large factor covers the rare outliers of a busy machine. It can at
//     most multiply the minimum threshold by jitterCap, so jitter alone never makes failover slow.
//
// The history ages with time and not with the number of samples, so nothing that happened more than
// Memory ago has any effect.
const (
	slotLength = time.Second
	slots      = 32
	// Memory is how long a delay is remembered.
	Memory = slots * slotLength

	pauseFactor = 3
	recentSlots = 3 // Every delay counts as a pause for this many slots, including the current one.
	// maxPeriodSlots is the longest interval at which two pauses count as periodic.
	maxPeriodSlots = 13

	jitterFactor = 8
	jitterSlots  = 16
	jitterRank   = 4
	jitterCap    = 3

	// A member counts as returning for returnFactor times Limits.Max after an absence.
	returnFactor = 4
)

// history holds the longest delay of each of the last seconds, newest first. Keeping only the
// longest prevents a member that sends thousands of frames a second from hiding its stalls.
type history [slots]time.Duration

// age moves the history n slots into the past.
func (h *history) age(n int) {
	copy(h[n:], h[:])
	clear(h[:n])
}

// pause returns the longest delay that may be about to repeat. That is any recent delay, and an
// older one whose predecessor was equally long to within a quarter, until one and a half times the
// interval between the two has passed. Single pauses, bursts and unrelated faults are thus forgotten
// within seconds, while a member that pauses periodically is not suspected every time.
func (h *history) pause() (longest time.Duration) {
	for age, d := range h {
		if d <= longest {
			continue
		}
		interval := 1 + slices.IndexFunc(h[age+1:], func(earlier time.Duration) bool { return earlier >= d/2 })
		periodic := interval > 0 && interval <= maxPeriodSlots && (h[age+interval]-d).Abs() <= d/4
		if age < recentSlots || periodic && 2*age <= 3*interval {
			longest = d
		}
	}
	return longest
}

// jitter returns the delay that was reached in jitterRank of the last jitterSlots slots.
func (h *history) jitter() time.Duration {
	sorted := [jitterSlots]time.Duration(h[:jitterSlots])
	slices.Sort(sorted[:])
	return sorted[jitterSlots-jitterRank]
}

// Limits bounds the suspicion threshold.
type Limits struct {
	// After is the minimum silence after which a member is suspected. Max is the upper limit for
	// the adapted threshold, and is also the threshold for members that announce no heartbeats.
	After, Max time.Duration
}

// Monitor tracks the heartbeats of one member. Any message counts as a heartbeat.
type Monitor struct {
	Heard  bool          // a heartbeat has arrived at least once
	Last   time.Duration // arrival time of the last heartbeat
	Down   bool          // a port reported that the member has exited
	DownAt time.Duration
	Silent bool // Silent is set by the monitor's owner while it suspects the member for its silence.
	// SuspectAfter is the current threshold: the silence after which the member should be
	// suspected.
	SuspectAfter time.Duration

	delays         history
	slotStart      time.Duration // start of the slot delays[0]
	pause, jitter  time.Duration // cached results of delays.pause and delays.jitter
	returningUntil time.Duration // end of the period that follows an absence
}

// Alive records a heartbeat from a member that intends to send one every beat. It reports whether
// the member was falsely suspected for its silence. A beat of 0 means that the member announces no
// heartbeats, as is the case for stock etcd, so it cannot be late.
//
// A member that was silent for longer than Limits.Max was really absent, which is neither a delay
// nor a false suspicion. Its connections deliver irregularly while they recover, so for a while its
// delays raise the threshold no further than jitter can.
func (m *Monitor) Alive(now, beat time.Duration, l Limits) (wrong bool) {
	silence := now - m.Last
	delay := silence - beat
	switch {
	case m.Down || m.Heard && silence > l.Max:
		m.returningUntil, delay = now+returnFactor*l.Max, 0
	case now < m.returningUntil:
		delay = min(delay, (jitterCap*l.After-beat)/pauseFactor)
	default:
		wrong = m.Silent
	}
	if !m.Heard || beat == 0 {
		delay = 0
	}
	m.observe(now, delay)
	m.Heard, m.Down, m.Silent, m.Last = true, false, false, now
	m.SetBeat(beat, l)
	return wrong
}

// observe ages the history and records a delay in it.
func (m *Monitor) observe(now, delay time.Duration) {
	if elapsed := now - m.slotStart; elapsed >= slotLength {
		m.delays.age(int(min(elapsed/slotLength, slots)))
		m.slotStart = now - elapsed%slotLength
	} else if delay <= m.delays[0] {
		return
	}
	m.delays[0] = max(delay, 0)
	m.pause, m.jitter = m.delays.pause(), m.delays.jitter()
}

// SetBeat updates SuspectAfter for a member that has changed its beat.
func (m *Monitor) SetBeat(beat time.Duration, l Limits) { m.SuspectAfter = m.Threshold(beat, l) }

// Threshold returns the silence after which the member would be suspected if it had the given beat.
func (m *Monitor) Threshold(beat time.Duration, l Limits) time.Duration {
	if beat == 0 {
		return l.Max
	}
	least := max(l.After, MissedBeats*beat)
	forPauses, forJitter := beat+pauseFactor*m.pause, min(beat+jitterFactor*m.jitter, jitterCap*least)
	return min(max(least, forPauses, forJitter), l.Max)
}
