package udp

import (
	"math"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/priority"
)

// A port with a priority may have only a small share of the network, such as its slot in a schedule. Congestion
// control would then fill the kernel's queue with entries, and every heartbeat and vote would wait behind them.
// Such a port therefore keeps the data of the append and bulk lanes until that queue has room. Rows, acks and the
// control lane are never held back.
//
// A port without a priority shares the kernel's queue with other programs, which would take the room that it left.

// unlimitedRoom is the value of link.room while the kernel's queue does not limit the link.
const unlimitedRoom = math.MaxInt

// A backlog divides the room in the kernel's queue among the links of a port. It is safe for concurrent use.
type backlog struct {
	mu        sync.Mutex // guards the fields below
	limit     priority.Backlog
	askedAt   map[fabric.MemberID]time.Duration // when each busy link last asked for room
	busySince time.Duration                     // when a link asked while none was busy
}

// room returns how many bytes the link to a peer may add to the kernel's queue. That queue holds queued bytes, of
// which at most inFlight belong to the link. peers is the number of the port's links.
func (b *backlog) room(now time.Duration, id fabric.MemberID, peers, queued, inFlight int) int {
	b.mu.Lock()
	defer b.mu.Unlock()

	share := max(b.limit.Limit(now, queued)/b.busyLinks(now, id, peers), priority.MinBacklog)
	room := share - min(queued, inFlight)

	// Many small batches would cost more than a few large ones.
	if room < share/4 {
		return 0
	}
	return room
}

// busyLinks records that the link to a peer has data to send, and returns the number of such links.
func (b *backlog) busyLinks(now time.Duration, id fabric.MemberID, peers int) int {
	for other, at := range b.askedAt {
		if now-at > priority.MeasureFor {
			delete(b.askedAt, other)
		}
	}
	if len(b.askedAt) == 0 {
		b.busySince = now
	}
	b.askedAt[id] = now

	// An entry goes to all peers, so the first link must leave room for the others.
	if now-b.busySince < priority.MeasureFor {
		return max(peers, 1)
	}
	return len(b.askedAt)
}

func (b *backlog) sent(bytes int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.limit.Sent(bytes)
}

// fillBatch builds the next batch, with no more data than the kernel's queue has room for. pe.mu must be held.
func (pe *peer) fillBatch() {
	p := pe.port
	l := pe.link
	now := p.now()

	l.room = unlimitedRoom
	if p.backlog == nil || !l.mayCauseBacklog() {
		pe.batch.fill(l, now, p.info.gso)
		return
	}

	queued := p.socket.queuedBytes()
	peers := len(p.peers.Load().list)
	l.room = p.backlog.room(time.Duration(now), pe.id, peers, queued, int(l.cc.inFlight))
	l.roomCheckedAt = now

	pe.batch.fill(l, now, p.info.gso)
	p.backlog.sent(pe.batch.n)

	// Only an ack shows that this link's part of the queue has left.
	if pe.batch.count > 0 && l.room <= 0 {
		pe.batch.requestAck()
	}
}

// mayCauseBacklog reports whether the link has enough data to be limited by the kernel's queue.
func (l *link) mayCauseBacklog() bool {
	waiting := l.out[fabric.LaneAppend].pendingBytes() + l.out[fabric.LaneBulk].pendingBytes()
	return waiting > 0 && waiting+l.cc.inFlight > priority.MinBacklog
}

// maySend reports whether a lane has data for which the kernel's queue has room.
func (l *link) maySend(o *sendLane) bool {
	return o.pending() && (l.room > 0 || o.lane == fabric.LaneControl)
}

// roomDeadline returns when a link that waits for room must look at the kernel's queue again.
func (l *link) roomDeadline() int64 {
	if l.room > 0 {
		return farFuture
	}
	return l.roomCheckedAt + int64(priority.RecheckAfter)
}
