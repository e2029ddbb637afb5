package port

import (
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric"
)

// Counters holds a port's statistics for one peer across all sessions. The fields correspond to
// those of [fabric.LinkStats] and are safe for concurrent use.
type Counters struct {
	RTT               Average
	BytesSent         atomic.Uint64
	BytesReceived     atomic.Uint64
	DatagramsSent     atomic.Uint64
	DatagramsReceived atomic.Uint64
	RowsSent          atomic.Uint64
	RowsReceived      atomic.Uint64
	Refused           atomic.Uint64
	Lane              [fabric.Lanes]LaneCounters
}

// LaneCounters holds the statistics of one lane of a link.
type LaneCounters struct {
	Sent      atomic.Uint64
	Delivered atomic.Uint64
	Acked     atomic.Uint64
	Lost      atomic.Uint64
	NoCredit  atomic.Uint64
	Gaps      atomic.Uint64

	RTT Average
}

// Average is an exponentially weighted moving average of durations. Load may be called
// concurrently, but calls to Add must be serialized.
type Average struct{ ns atomic.Int64 }

// Add moves the average one eighth of the way towards sample. It ignores negative samples, which
// occur if the caller read the end time of a round trip before another goroutine recorded the start
// time.
func (a *Average) Add(sample time.Duration) {
	if sample < 0 {
		return
	}

	old := a.ns.Load()
	if old == 0 {
		old = int64(sample)
	}
	a.ns.Store(old + (int64(sample)-old)/8)
}

// Load returns the average, or 0 if there have been no samples.
func (a *Average) Load() time.Duration { return time.Duration(a.ns.Load()) }

// Stats returns the current counter values. The caller must fill in the link state and the queue
// lengths.
func (c *Counters) Stats(peer fabric.MemberID) fabric.LinkStats {
	s := fabric.LinkStats{
		Peer:              peer,
		RTT:               c.RTT.Load(),
		BytesSent:         c.BytesSent.Load(),
		BytesReceived:     c.BytesReceived.Load(),
		DatagramsSent:     c.DatagramsSent.Load(),
		DatagramsReceived: c.DatagramsReceived.Load(),
		RowsSent:          c.RowsSent.Load(),
		RowsReceived:      c.RowsReceived.Load(),
		Refused:           c.Refused.Load(),
	}

	for i := range s.Lane {
		l := &c.Lane[i]
		s.Lane[i] = fabric.LaneStats{
			Sent:      l.Sent.Load(),
			Delivered: l.Delivered.Load(),
			Acked:     l.Acked.Load(),
			Lost:      l.Lost.Load(),
			NoCredit:  l.NoCredit.Load(),
			Gaps:      l.Gaps.Load(),
			RTT:       l.RTT.Load(),
		}
	}
	return s
}
