package suspect

import (
	"slices"
	"time"
)

// MissedBeats is the minimum number of heartbeats that a member must miss before it is suspected.
const MissedBeats = 3

// A delay is how much later a heartbeat arrives than the sender's heartbeat interval implies. The
// suspicion threshold is one heartbeat interval plus the larger of two margins. Both are computed
// from the longest delay in each recent second:
//
//   - The pause margin is pauseFactor times the longest delay that may be about to repeat; see
//     history.pause. It can raise the threshold to Limits.Max.
//   - The jitter margin is jitterFactor times a delay that was reached in jitterRank of the last
//     jitterSlots seconds. The large factor covers the rare outliers of a busy machine. It can at
//     most multiply the minimum threshold by jitterCap, so jitter alone never makes failover slow.
//
// The history ages with time and not with the number of samples, so nothing that happened more than
// memory ago has any effect.
const (
	slotLength = time.Second
	slots      = 32
	// memory is how long a delay is remembered.
	memory = slots * slotLength

	pauseFactor = 3
	// recentSlots is the number of one-second slots, including the current one, for which any delay
	// is expected to repeat.
	recentSlots = 3
	// maxPeriodSlots is the longest interval, in seconds, at which two pauses of a member count as
	// periodic.
	maxPeriodSlots = 13

	jitterFactor = 8
	jitterSlots  = 16
	jitterRank   = 4
	jitterCap    = 3

	// returnFactor is the length of the recovery period after an outage, as a multiple of
	// Limits.Max. During that period, the member's delays have a limited effect on the suspicion
	// threshold.
	returnFactor = 4
)

// history holds the longest delay of each of the last seconds, newest first. Keeping only the
// longest prevents a member that sends thousands of frames a second from hiding its stalls.
type history [slots]time.Duration

// age shifts the history by n seconds, dropping the oldest entries and clearing the newest.
func (h *history) age(n int) {
	copy(h[n:], h[:])
	clear(h[:n])
}

// pause returns the longest delay that may be about to repeat. Every delay of the last recentSlots
// seconds qualifies. An older delay qualifies if it looks periodic, meaning that the long delay
// before it had the same length to within a quarter, and only until 1.5 times the interval between
// the two has passed. Single pauses, bursts and unrelated faults are thus forgotten within seconds,
// while a member that pauses periodically is not suspected every time.
func (h *history) pause() (longest time.Duration) {
	for age, d := range h {
		if d <= longest {
			continue
		}

		// The interval is 0 if there was no long delay before this one.
		interval := 1 + slices.IndexFunc(h[age+1:], func(earlier time.Duration) bool { return earlier >= d/2 })
		periodic := interval > 0 && interval <= maxPeriodSlots && (h[age+interval]-d).Abs() <= d/4
		mayRepeat := periodic && 2*age <= 3*interval
		if age < recentSlots || mayRepeat {
			longest = d
		}
	}
	return longest
}

// jitter returns the jitterRank-th longest of the per-second delays in the last jitterSlots
// seconds.
func (h *history) jitter() time.Duration {
	sorted := [jitterSlots]time.Duration(h[:jitterSlots])
	slices.Sort(sorted[:])
	return sorted[jitterSlots-jitterRank]
}

// Limits bounds the suspicion threshold.
type Limits struct {
	// After is the minimum silence after which a member is suspected. Max is the upper limit for
	// the adapted threshold, and is also the threshold for members that announce no heartbeats.
	After time.Duration
	Max   time.Duration
}

// Monitor tracks the heartbeats of one member. Any message counts as a heartbeat.
type Monitor struct {
	Heard  bool          // a heartbeat has arrived at least once
	Last   time.Duration // arrival time of the last heartbeat
	Down   bool          // the transport reported that the member has exited
	DownAt time.Duration
	// Silent is set by the caller while it suspects the member because no heartbeat has arrived.
	Silent bool
	// SuspectAfter is the current threshold: the silence after which the member should be
	// suspected.
	SuspectAfter time.Duration

	delays    history
	slotStart time.Duration // start of the second that delays[0] covers
	pause     time.Duration // cached result of delays.pause
	jitter    time.Duration // cached result of delays.jitter
	// until then, delays have a limited effect because the member is recovering from an outage
	returningUntil time.Duration
}

// Alive records a heartbeat from a member that intends to send one every heartbeatInterval. It reports
// whether the member was falsely suspected for its silence. An interval of 0 means that the member
// announces no heartbeats, as is the case for stock etcd, so it cannot be late.
//
// A member that was silent for longer than Limits.Max had a real outage, which is neither a delay
// nor a false suspicion. Its connections deliver irregularly while they recover, so for a while its
// delays raise the threshold no further than jitter can.
func (m *Monitor) Alive(now, heartbeatInterval time.Duration, l Limits) (falselySuspected bool) {
	silence := now - m.Last
	delay := silence - heartbeatInterval
	outage := m.Down || (m.Heard && silence > l.Max)
	switch {
	case outage:
		m.returningUntil = now + returnFactor*l.Max
		delay = 0
	case now < m.returningUntil:
		delay = min(delay, (jitterCap*l.After-heartbeatInterval)/pauseFactor)
	default:
		falselySuspected = m.Silent
	}

	// Without a previous heartbeat and an interval, this one had no time at which it was due.
	if !m.Heard || heartbeatInterval == 0 {
		delay = 0
	}
	m.observe(now, delay)

	m.Heard = true
	m.Down = false
	m.Silent = false
	m.Last = now
	m.SetBeat(heartbeatInterval, l)
	return falselySuspected
}

// observe ages the history and records a delay in it.
func (m *Monitor) observe(now, delay time.Duration) {
	if elapsed := now - m.slotStart; elapsed >= slotLength {
		m.delays.age(int(min(elapsed/slotLength, slots)))
		m.slotStart = now - elapsed%slotLength
	} else if delay <= m.delays[0] {
		return // The history is unchanged, so the cached results are still valid.
	}

	m.delays[0] = max(delay, 0)
	m.pause = m.delays.pause()
	m.jitter = m.delays.jitter()
}

// SetBeat updates SuspectAfter for a member that has changed its heartbeat interval.
func (m *Monitor) SetBeat(heartbeatInterval time.Duration, l Limits) {
	m.SuspectAfter = m.Threshold(heartbeatInterval, l)
}

// Threshold returns the silence after which the member would be suspected if it sent heartbeats at
// the given interval.
func (m *Monitor) Threshold(heartbeatInterval time.Duration, l Limits) time.Duration {
	if heartbeatInterval == 0 {
		return l.Max
	}

	least := max(l.After, MissedBeats*heartbeatInterval)
	forPauses := heartbeatInterval + pauseFactor*m.pause
	forJitter := min(heartbeatInterval+jitterFactor*m.jitter, jitterCap*least)
	return min(max(least, forPauses, forJitter), l.Max)
}
