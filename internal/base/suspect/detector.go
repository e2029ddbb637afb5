package suspect

import (
	"slices"
	"time"
)

// DefaultGrace is the usual value of the argument grace of NewDetector.
const DefaultGrace = 20 * time.Millisecond

// A Detector monitors a set of peers and the direct links to them. The time that the caller passes
// with each input must not decrease. A Detector is not safe for concurrent use.
type Detector[ID ~uint64] struct {
	limits Limits
	grace  time.Duration

	ids      []ID          // sorted
	monitors []linkMonitor // parallel to ids

	now      time.Duration
	deadline time.Duration

	changes uint64
}

// linkMonitor tracks the liveness of one peer and of the direct link to it.
type linkMonitor struct {
	Monitor
	heartbeat     time.Duration // announced heartbeat interval, or zero if unknown
	lastDirect    time.Duration // time of the last heartbeat that was not relayed
	heardDirectly bool          // whether lastDirect is valid
}

// NewDetector returns a detector that monitors peers, starting at time now. grace is how long
// heartbeats are ignored after Down, because they may have been in flight already.
func NewDetector[ID ~uint64](now time.Duration, limits Limits, grace time.Duration, peers []ID) *Detector[ID] {
	d := &Detector[ID]{limits: limits, grace: grace, now: now, deadline: now}
	d.SetPeers(now, peers)
	d.deadline = d.nextDeadline()
	return d
}

// SetPeers replaces the monitored peers. Those that were already monitored keep their history.
func (d *Detector[ID]) SetPeers(now time.Duration, peers []ID) {
	d.advanceTo(now)
	d.changes++

	ids := slices.Compact(slices.Sorted(slices.Values(peers)))
	monitors := make([]linkMonitor, len(ids))
	for i, id := range ids {
		if m := d.monitor(id); m != nil {
			monitors[i] = *m
		} else {
			monitors[i].Monitor = Monitor{Last: now, SuspectAfter: d.limits.Max}
		}
	}

	d.ids = ids
	d.monitors = monitors
}

// Peers returns the monitored peers in ascending order. The caller must not modify the result.
func (d *Detector[ID]) Peers() []ID { return d.ids }

// Monitor returns the state of a peer, or nil if it is not monitored. The caller must not modify it.
func (d *Detector[ID]) Monitor(id ID) *Monitor {
	if m := d.monitor(id); m != nil {
		return &m.Monitor
	}
	return nil
}

func (d *Detector[ID]) monitor(id ID) *linkMonitor {
	if i, ok := slices.BinarySearch(d.ids, id); ok {
		return &d.monitors[i]
	}
	return nil
}

// Now returns the time of the latest input.
func (d *Detector[ID]) Now() time.Duration { return d.now }

// advanceTo moves the clock forward at the start of each input.
func (d *Detector[ID]) advanceTo(now time.Duration) {
	now = max(now, d.now)

	// If the caller's event loop has stalled, this member could not receive heartbeats, so the stall
	// does not count against any peer.
	if now-d.deadline > d.limits.After/2 {
		for i := range d.monitors {
			d.excuse(&d.monitors[i], now) // d.now is still the time of the previous input.
		}
		d.deadline = now
	}
	d.now = now
}

// excuse disregards a peer's silence until now. A direct link that had already failed remains failed.
func (d *Detector[ID]) excuse(m *linkMonitor, now time.Duration) {
	if d.hears(m) {
		m.lastDirect = now
	}
	m.Last = now
}

// Heard records a heartbeat from a peer. direct is true if it did not pass through a relay.
func (d *Detector[ID]) Heard(now time.Duration, id ID, direct bool) {
	d.advanceTo(now)
	m := d.monitor(id)
	if m == nil || (m.Down && now < m.DownAt+d.grace) {
		return
	}

	newLink := direct && !m.heardDirectly
	if m.Down || m.Silent || newLink {
		d.changes++
	}

	m.Alive(now, m.heartbeat, d.limits)
	if direct {
		m.heardDirectly = true
		m.lastDirect = now
	}
}

// Pending records that input from a peer is queued locally, so the peer must not be considered
// silent. It does not establish a direct link, because the input may have been relayed.
func (d *Detector[ID]) Pending(now time.Duration, id ID) {
	d.advanceTo(now)
	if m := d.monitor(id); m != nil && !m.Down {
		d.excuse(m, now)
	}
}

// SetHeartbeat records the heartbeat interval that a peer has announced. Zero means unknown.
func (d *Detector[ID]) SetHeartbeat(id ID, every time.Duration) {
	if m := d.monitor(id); m != nil && m.heartbeat != every {
		m.heartbeat = every
		m.SetBeat(every, d.limits)
		d.deadline = min(d.deadline, d.nextDeadline())
	}
}

// Down records that a port has lost its link to a peer.
func (d *Detector[ID]) Down(now time.Duration, id ID) {
	d.advanceTo(now)
	if m := d.monitor(id); m != nil && !m.Down {
		m.Down = true
		m.DownAt = now
		m.heardDirectly = false
		d.changes++
	}
}

// Suspect suspects a peer until it is heard again, as if it had been silent for too long.
func (d *Detector[ID]) Suspect(now time.Duration, id ID) {
	d.advanceTo(now)
	if m := d.monitor(id); m != nil && !m.Silent {
		m.Silent = true
		d.changes++
	}
}

// Up records that a port has restored its link to a peer.
func (d *Detector[ID]) Up(now time.Duration, id ID) {
	d.advanceTo(now)
	m := d.monitor(id)
	if m == nil {
		return
	}

	if m.Down {
		m.Down = false
		d.changes++
	}
	d.Heard(now, id, true)
}

// Advance updates the suspicions for the current time. Call it no later than Deadline.
func (d *Detector[ID]) Advance(now time.Duration) {
	d.advanceTo(now)
	for i := range d.monitors {
		if m := &d.monitors[i]; !m.Silent && now-m.Last >= m.SuspectAfter {
			m.Silent = true
			d.changes++
		}
	}
	d.deadline = d.nextDeadline()
}

// Deadline returns the time by which Advance must be called.
func (d *Detector[ID]) Deadline() time.Duration { return d.deadline }

// nextDeadline returns the earliest time at which a peer can time out. It is at most half the
// shortest timeout away, so that a stall of the event loop is detected.
func (d *Detector[ID]) nextDeadline() time.Duration {
	at := d.now + d.limits.Max/2
	for i := range d.monitors {
		if m := &d.monitors[i]; !m.Silent {
			timeout := max(m.Last+m.SuspectAfter, d.now+1)
			at = min(at, timeout, d.now+m.SuspectAfter/2)
		}
	}
	return at
}

// Changes returns a counter that increases when a peer becomes suspected or recovers, and when the
// result of Hears changes for a reason other than the passage of time.
func (d *Detector[ID]) Changes() uint64 { return d.changes }

// Hears returns the peers whose heartbeats arrive directly and on time.
func (d *Detector[ID]) Hears() (ids []ID) {
	for i, id := range d.ids {
		if d.hears(&d.monitors[i]) {
			ids = append(ids, id)
		}
	}
	return ids
}

func (d *Detector[ID]) hears(m *linkMonitor) bool {
	// The limit is a third of the timeout, so that relaying starts before suspicion. It is capped
	// however late the peer has been, because relays must be ready soon after a leader is suspected.
	limit := min(m.SuspectAfter/3, d.limits.After)
	limit = max(limit, m.heartbeat+m.heartbeat/2)
	return m.heardDirectly && !m.Down && d.now-m.lastDirect < limit
}
