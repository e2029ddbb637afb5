package priority

import "time"

const (
	// BacklogTime is how long the entries in the kernel's queue should take to leave it. It exceeds the longest
	// cycle of a time-triggered schedule, so that the queue can fill a whole window.
	BacklogTime = 6 * time.Millisecond
	// MinBacklog is the number of bytes that a link may always queue. It holds two full Ethernet frames.
	MinBacklog = 2800
	// RecheckAfter is how long a sender waits before it looks at a full queue again. The kernel would signal
	// free space only for a small socket buffer, which would also refuse urgent data.
	RecheckAfter = time.Millisecond
	// MeasureFor is the length of one measurement of the rate. It spans several cycles of a schedule.
	MeasureFor = 4 * BacklogTime

	// A limit that no measurement has confirmed for trustFor falls to at most restartLimit. The link may have got
	// a schedule meanwhile, and a whole value would enter the queue before the first measurement showed that. On
	// a fast link, the limit grows again as soon as the queue runs empty.
	trustFor     = time.Second
	restartLimit = 32 << 10
)

// A Backlog limits the bytes that a socket keeps in the kernel's queue, where no urgent message can overtake them.
// The limit is what leaves that queue in BacklogTime, so it adapts to the link, as TCP Small Queues does in Linux.
//
// The zero value has measured nothing, and has the limit 0. A Backlog is not safe for concurrent use.
type Backlog struct {
	limit       int
	confirmedAt time.Duration // when a measurement last reached half of the limit

	// These fields describe the current measurement.
	began       time.Duration
	firstQueued int
	sent        int
	ranEmpty    bool // the link has been waiting for the sender, so it may be faster than measured
}

// Sent records that the sender has passed bytes to the kernel.
func (b *Backlog) Sent(bytes int) { b.sent += bytes }

// Limit takes the current length of the kernel's queue, and returns how long that queue may be. Both are in bytes.
// The argument now comes from a monotonic clock.
func (b *Backlog) Limit(now time.Duration, queued int) int {
	elapsed := now - b.began
	isEmpty := queued < MinBacklog

	// The kernel counts its own overhead as queued bytes, so a queue that has shrunk would inflate the rate.
	drained := max(b.sent-max(queued-b.firstQueued, 0), 0)
	measured := int(time.Duration(drained) * BacklogTime / max(elapsed, BacklogTime))

	isOver := elapsed >= MeasureFor
	wasIdle := elapsed >= 2*MeasureFor
	b.ranEmpty = b.ranEmpty || isEmpty || wasIdle
	switch {
	case isOver && !b.ranEmpty:
		b.limit = measured
	case isOver || isEmpty:
		b.limit = max(b.limit, measured)
	}

	if measured >= b.limit/2 {
		b.confirmedAt = now
	} else if now-b.confirmedAt >= trustFor {
		b.limit = min(b.limit, restartLimit)
	}

	if isOver {
		*b = Backlog{limit: b.limit, confirmedAt: b.confirmedAt, began: now, firstQueued: queued, ranEmpty: isEmpty}
	}
	return b.limit
}
