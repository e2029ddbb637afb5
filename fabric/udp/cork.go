package udp

import (
	"time"

	"github.com/raftdv/dv/fabric"
)

// A sender that hands over frames faster than datagrams leave one by one should
// fill them: a datagram costs as much as fifty frames. So content waits for
// company while a batch of some size is under way, as Nagle's algorithm has it
// (RFC 896), but for an acknowledgement that was asked for at once: a round
// trip, not an ackDelay. What comes alone finds nothing under way and leaves at
// once, and the control lane and rows never wait.
const (
	// corkMinFrames frames accepted between two batches that leave within corkPace of
	// each other, or of which the second had to wait, show that they come faster than
	// that. Bytes would not: frames that are large gain nothing. Nor would frames alone: raft sends a message for each
	// proposal, so that a leader with a few dozen clients hands over a dozen at once
	// and then nothing for a millisecond. What it sends next must not wait for a peer
	// whose processors are full.
	corkMinFrames = 6
	corkBatchGap  = 250 * time.Microsecond
	// corkMaxBytes bytes that wait are company enough.
	corkMaxBytes = 24 << 10
	// corkTimeout bounds the wait when the acknowledgement does not come.
	corkTimeout = 4 * time.Millisecond
)

// cork says for what content waits.
type cork struct {
	number    uint64 // packet; 0: nothing (the first packets of a session carry no content)
	until     int64
	waited    bool  // content has waited since the last batch
	newFrames int   // frames accepted since the last batch
	lastAt    int64 // when the last batch of content was built
}

// corked reports whether content should wait for company.
func (l *link) corked(now int64) bool {
	return l.cork.number != 0 && now < l.cork.until && l.queuedBytes() < corkMaxBytes && !l.out[fabric.LaneControl].pending()
}

// beginBatch decides whether the content of a batch may leave.
func (l *link) beginBatch(now int64) {
	if now >= l.cork.until {
		l.cork.number = 0
	}
	l.batchCorked = l.corked(now)
	l.cork.waited = l.cork.waited || l.batchCorked && l.queuedBytes() > 0
}

// endBatch notes that a batch was built, and reports whether its last datagram
// should be acknowledged at once.
func (l *link) endBatch(now int64) (askAck bool) {
	if l.batchCorked || l.phase != phaseUp {
		return false
	}
	askAck = l.cork.newFrames >= corkMinFrames && (l.cork.waited || now-l.cork.lastAt < int64(corkBatchGap))
	l.cork.waited = false
	if l.cork.newFrames > 0 {
		l.cork.newFrames, l.cork.lastAt = 0, now
	}
	if askAck {
		l.cork.number, l.cork.until = l.sent.next()-1, now+int64(corkTimeout)
		l.bytesSinceAckNow = 0
	}
	return askAck
}

// uncork takes the largest packet number that was acknowledged.
func (l *link) uncork(largest uint64) {
	if largest >= l.cork.number {
		l.cork.number = 0
	}
}
