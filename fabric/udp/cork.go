package udp

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// Corking delays small frames briefly so that they can share a datagram, because sending one
// datagram costs as much CPU time as queueing fifty frames. As in Nagle's algorithm (RFC 896), a
// link that is given frames at a high rate holds new stream data back until its previous batch is
// acknowledged. That batch requests an immediate acknowledgement, so the delay is one round trip
// and does not include ackDelay. Isolated frames, control frames and rows are never delayed.
const (
	// A link corks itself after it sends a batch of at least corkMinFrames frames, provided that
	// the batch was itself held back or followed the previous batch within corkBatchGap.
	//
	// The threshold counts frames rather than bytes because large frames gain nothing from
	// coalescing. The time condition is needed because Raft sends one message per proposal, so a
	// leader with a few dozen clients sends a dozen frames at once and then nothing for a
	// millisecond. Its next frames must not wait for an acknowledgement from a peer whose CPUs are
	// busy.
	corkMinFrames = 6
	corkBatchGap  = 250 * time.Microsecond
	// corkMaxBytes is the amount of queued data at which the link stops waiting for more frames and
	// sends.
	corkMaxBytes = 24 << 10
	// corkTimeout is the longest time that frames are held back while the link waits for the
	// acknowledgement of the previous batch.
	corkTimeout = 4 * time.Millisecond
)

// cork is the state of a link's Nagle-style coalescing, which holds small frames back until the
// previous batch is acknowledged.
type cork struct {
	// number is the packet whose acknowledgement releases the frames that are held back, or 0 if
	// the link holds nothing back. The value 0 is unambiguous because packet 0 of a session never
	// carries stream data.
	number    uint64
	until     int64
	waited    bool  // data has been held back since the last batch
	newFrames int   // frames queued since the last batch
	lastAt    int64 // when the last batch with new frames was built
}

// corked reports whether stream data should be held back for coalescing.
func (l *link) corked(now int64) bool {
	if l.cork.number == 0 || now >= l.cork.until {
		return false
	}
	return l.queuedBytes() < corkMaxBytes && !l.out[fabric.LaneControl].pending()
}

// beginBatch decides whether the next batch may carry stream data.
func (l *link) beginBatch(now int64) {
	if now >= l.cork.until {
		l.cork.number = 0
	}

	l.batchCorked = l.corked(now)
	if l.batchCorked && l.queuedBytes() > 0 {
		l.cork.waited = true
	}
}

// endBatch records that a batch was built. If frames arrive fast enough, it makes the link hold
// later frames back until this batch is acknowledged. It reports whether the last datagram of the
// batch should request an immediate acknowledgement.
func (l *link) endBatch(now int64) (askAck bool) {
	if l.batchCorked || l.phase != phaseUp {
		return false
	}

	backToBack := l.cork.waited || now-l.cork.lastAt < int64(corkBatchGap)
	askAck = backToBack && l.cork.newFrames >= corkMinFrames
	l.cork.waited = false
	if l.cork.newFrames > 0 {
		l.cork.newFrames = 0
		l.cork.lastAt = now
	}

	if askAck {
		l.cork.number = l.sent.next() - 1
		l.cork.until = now + int64(corkTimeout)
		l.bytesSinceAckNow = 0
	}
	return askAck
}

// uncork stops holding frames back if largest, the largest acknowledged packet number, has reached
// the packet that the link was waiting for.
func (l *link) uncork(largest uint64) {
	if largest >= l.cork.number {
		l.cork.number = 0
	}
}
