package timeline

import (
	"slices"
	"time"
)

const (
	// Tolerance is how much longer than its round trips a write may take in a healthy cluster.
	Tolerance = 25 * time.Millisecond

	// MaxProbeSize is the largest size of a probe in bytes. An outage causes hundreds of probes. If they were as
	// large as the workload's writes, the cluster would need longer for them than for its recovery.
	MaxProbeSize = 64

	// A probe is repeated after the time since the latest disturbance divided by probeDivisor, within
	// these bounds. The end of a failover is thus found to within 5 ms or 5 %, while a cluster that stays
	// slow, as under packet loss, is not flooded with probes.
	minProbeInterval = 5 * time.Millisecond
	maxProbeInterval = 500 * time.Millisecond
	probeDivisor     = 20

	// maxWaiting bounds the writes whose start an OutageMeter remembers.
	maxWaiting = 1 << 16
)

// An OutageMeter measures the periods in which no member accepts writes.
//
// The time between two acknowledgements would not do, because it depends on when the clients write and on
// which members they choose. Constant probing would change the traffic that the members' failure
// detectors see. The meter therefore asks for a probe, which is one write through every member, only
// when a fault begins or ends or a write is overdue. A healthy leader answers it after one round trip.
//
// An outage lasts from the moment at which a write should have been acknowledged until a probe or a later
// write is. Each gap between two acknowledgements in that time counts if the term has changed, or if the
// probe has been late by more than Tolerance. Writes that are in flight when a fault begins can change
// the result by one round trip in either direction.
//
// The caller reports all writes, including probes, to Began and Acked. It sends a probe whenever Probe
// returns true, which it calls when Deadline has come. An OutageMeter is not safe for concurrent use.
type OutageMeter struct {
	roundTrip time.Duration

	// waiting holds the starts of the writes that began after every acknowledged one, in order.
	waiting []time.Duration
	ackedAt time.Duration
	term    uint64

	// probedAt is the start of the oldest probe that no write has answered, and probeAt is the time of
	// the next probe. Each is Never if there is none.
	probedAt    time.Duration
	probeAt     time.Duration
	disturbedAt time.Duration
	// recovering is set until a write that began after the latest disturbance is acknowledged.
	recovering bool

	// notBefore is the earliest possible start of the next outage.
	notBefore time.Duration
	// current is the length so far of an outage that only writes older than its probe have interrupted.
	current time.Duration
	ended   Outages
}

// Outages summarizes the outages of a trial.
type Outages struct {
	Longest time.Duration
	Total   time.Duration
	// Ongoing is set if the longest outage or that of the latest fault has not ended. Longest and Total are
	// then only lower bounds.
	Ongoing bool
}

func (o *Outages) add(outage time.Duration) {
	o.Longest = max(o.Longest, outage)
	o.Total += outage
}

// NewOutageMeter returns a meter for a cluster with the given round-trip time and current term. The
// round-trip time of a single member must be 0, because its writes cross no link.
func NewOutageMeter(roundTrip time.Duration, term uint64) *OutageMeter {
	return &OutageMeter{roundTrip: roundTrip, term: term, probedAt: Never, probeAt: Never}
}

// Adapt changes the round-trip time, which depends on the leader and the faults if there are several sites.
// The caller calls it after Acked. It has no effect while a probe is due or unanswered, so that an outage is
// measured with the round-trip time that the cluster had before it.
func (m *OutageMeter) Adapt(roundTrip time.Duration) {
	if m.probeAt == Never {
		m.roundTrip = roundTrip
	}
}

// Disturbed records that a fault has begun or ended.
func (m *OutageMeter) Disturbed(now time.Duration) {
	// Only an overdue probe shows that an outage has begun already. Other writes may have gone to a
	// follower, which takes longer or does not run.
	if now-m.roundTrip <= m.probedAt {
		m.notBefore = now
	}

	m.disturbedAt = now
	m.recovering = true
	m.probeAt = now
}

// Deadline returns the time at which Probe must be called next, or Never. Any other method can change it.
func (m *OutageMeter) Deadline() time.Duration {
	if m.probeAt != Never || len(m.waiting) == 0 {
		return m.probeAt
	}

	// A write through a follower takes two round trips.
	return max(m.waiting[0]+2*m.roundTrip, m.ackedAt) + Tolerance
}

// Probe reports whether the caller must now write through every member.
func (m *OutageMeter) Probe(now time.Duration) bool {
	if now < m.Deadline() {
		return false
	}

	m.Began(now)
	m.probedAt = min(m.probedAt, now)

	interval := (now - m.disturbedAt - m.roundTrip) / probeDivisor
	interval = min(max(interval, minProbeInterval), maxProbeInterval)
	m.probeAt = max(now, m.probedAt+m.roundTrip) + interval
	return true
}

// Began records that a client has begun a write, whether or not the member is running.
func (m *OutageMeter) Began(now time.Duration) {
	if len(m.waiting) < maxWaiting {
		m.waiting = append(m.waiting, now)
	}
}

// Acked records that a write was acknowledged by a member in the given term. The argument began is the
// time that was passed to Began. It is negative for a write that began before the timeline.
func (m *OutageMeter) Acked(now, began time.Duration, term uint64) {
	if term > m.term || m.probeIsLate(now) {
		m.current += m.overdue(now)
	}

	// A leader that resumes completes the writes that it had replicated, even if it has been replaced.
	if m.probedAt == Never || began >= m.probedAt {
		m.ended.add(m.current)
		m.current = 0
	}

	m.ackedAt = now
	m.term = max(m.term, term)

	answered, _ := slices.BinarySearch(m.waiting, began+1)
	m.waiting = m.waiting[answered:]

	switch {
	case began < m.probedAt:
	case began < m.disturbedAt:
		m.probedAt = m.disturbedAt // The write says nothing about the latest fault.
	default:
		m.probedAt = Never
		m.probeAt = Never
		m.recovering = false
	}
}

func (m *OutageMeter) probeIsLate(now time.Duration) bool {
	return m.probedAt != Never && now > max(m.probedAt+m.roundTrip, m.ackedAt)+Tolerance
}

// overdue returns how long an acknowledgement has been overdue.
func (m *OutageMeter) overdue(now time.Duration) time.Duration {
	if len(m.waiting) == 0 {
		return 0
	}
	return max(0, now-max(m.waiting[0]+m.roundTrip, m.ackedAt, m.notBefore))
}

// Outages returns the outages so far, including one that has not ended.
func (m *OutageMeter) Outages(now time.Duration) Outages {
	last := m.current
	if m.probeIsLate(now) {
		last += m.overdue(now)
	}

	all := m.ended
	all.Ongoing = last > all.Longest || (last > 0 && m.recovering)
	all.add(last)
	return all
}
