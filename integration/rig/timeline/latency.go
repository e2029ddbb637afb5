package timeline

import (
	"cmp"
	"slices"
	"time"
)

// FailedLatency is the latency of a write that is never acknowledged. It is etcd's default request timeout.
// If a trial has observed a longer wait, that takes its place, so that a failure is never the faster result.
const FailedLatency = 7 * time.Second

// A LatencyMeter measures how long the clients of a trial wait for their writes.
//
// The acknowledged writes alone would make a cluster look the faster, the more writes it loses. A write that
// fails therefore ranks after all others. A write that is still waiting when the timeline ends is only known
// to take longer than it has waited, which the Kaplan-Meier estimator accounts for.
//
// A write through a member that the timeline has stopped is left out, because its client would choose another
// member. It does count if all members are stopped, or if its member is only paused or cut off.
//
// A LatencyMeter holds one record for each write, and is not safe for concurrent use.
type LatencyMeter struct {
	stopped []bool // by member
	writes  []*Write
}

// A Write is a write that a LatencyMeter measures. Its methods do nothing if it is nil.
type Write struct {
	began   time.Duration
	ackedAt time.Duration // Never unless the write was acknowledged
	failed  bool
}

// Latencies summarizes the writes of a trial. Both fields are -1 if there was no write.
type Latencies struct {
	Median time.Duration
	P99    time.Duration
}

// NewLatencyMeter returns a meter for a cluster of the given size, whose members are all running.
func NewLatencyMeter(members int) *LatencyMeter {
	return &LatencyMeter{stopped: make([]bool, members)}
}

// Observe records that a fault has begun or ended.
func (m *LatencyMeter) Observe(a Action) {
	if !a.Fault.Stops() {
		return
	}
	for _, member := range a.Members {
		m.stopped[member] = !a.End
	}
}

// Began records that a client has begun a write through a member. It returns nil if the write is left out.
func (m *LatencyMeter) Began(now time.Duration, member int) *Write {
	someMemberRuns := slices.Contains(m.stopped, false)
	if m.stopped[member] && someMemberRuns {
		return nil
	}

	w := &Write{began: now, ackedAt: Never}
	m.writes = append(m.writes, w)
	return w
}

// Acked records that the write was acknowledged.
func (w *Write) Acked(now time.Duration) {
	if w != nil {
		w.ackedAt = now
	}
}

// Failed records that the write was refused, or that its client has given up.
func (w *Write) Failed() {
	if w != nil {
		w.failed = true
	}
}

// A wait is the time for which a write that has not failed was observed.
type wait struct {
	length time.Duration
	acked  bool
}

// Latencies returns the latencies of the writes so far.
func (m *LatencyMeter) Latencies(now time.Duration) Latencies {
	if len(m.writes) == 0 {
		return Latencies{Median: -1, P99: -1}
	}

	var waits []wait
	for _, w := range m.writes {
		if !w.failed {
			waits = append(waits, wait{length: min(w.ackedAt, now) - w.began, acked: w.ackedAt != Never})
		}
	}
	slices.SortStableFunc(waits, func(a, b wait) int { return cmp.Compare(a.length, b.length) })

	return Latencies{
		Median: quantile(waits, len(m.writes), 0.5),
		P99:    quantile(waits, len(m.writes), 0.99),
	}
}

// quantile returns the least time within which the share q of all writes is acknowledged. The waits are
// sorted, and the writes that have none have failed.
func quantile(waits []wait, writes int, q float64) time.Duration {
	// roundingError keeps a share that is exactly q from being missed.
	const roundingError = 1e-9

	unanswered := 1.0
	longest := FailedLatency
	for i, w := range waits {
		longest = max(longest, w.length)
		if !w.acked {
			continue
		}

		unanswered *= 1 - 1/float64(writes-i)
		if 1-unanswered >= q-roundingError {
			return w.length
		}
	}
	return longest
}
