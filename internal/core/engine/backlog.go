package engine

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/wire"
)

const (
	// bulkBytes is the size from which a message prefers the bulk port. It exceeds that of merged small appends.
	bulkBytes = 72 << 10
	// backlogBytes is how much may be on its way to a follower before smaller appends are queued too.
	backlogBytes = 512 << 10
	// maxRepeatedBytes is how much may still be on its way when a follower's appends cease to be queued.
	maxRepeatedBytes = 64 << 10
	// maxSentBytes bounds the appends that a port holds for one follower. It is exceeded by up to one append, and
	// the sum should fit into the queue of a fabric, which holds about 8 MiB.
	maxSentBytes = 6 << 20
)

// A backlog holds the appends to one follower that have not arrived yet.
//
// Usually an append is encoded at once, on raft's goroutine, and is only remembered here. But one Ready can hold
// hundreds of megabytes for a follower. Encoding them would stall the leader for seconds, only to have nearly all
// of them refused. From a large append on, the appends are therefore queued, and Engine.Next takes them one at a
// time while the port has room. They refer to raft's entries, and raft's flow control bounds their number.
//
// A follower rejects an append that has overtaken another one. Whenever the appends change their port or their
// goroutine, those that may still be on their way are therefore sent again first. Raft tolerates the duplicates.
type backlog struct {
	// queued is true while new appends join waiting. Otherwise waiting is empty.
	queued  bool
	waiting []*raftpb.Message
	// queuedEnd is the index at which the last append that was a reason to queue has ended, and accepted is the
	// highest index that the follower's raft has acknowledged.
	queuedEnd uint64
	accepted  uint64
	rejecting bool // the follower has rejected an append since accepted last grew

	// sent lists the appends with entries that have been given to port, oldest first.
	//
	// Invariant: those after the last one with a ticket have less than largeAppend bytes.
	sent       []sentAppend
	sentBytes  int
	unticketed int // no less than the bytes after the last ticket
	port       int
	full       bool // the port has refused an append, and none has arrived since
	draining   bool // the appends move to the bulk port as soon as port holds no more than backlogBytes

	batchBytes int // used only within flow.beginBatch
}

type sentAppend struct {
	m      *raftpb.Message
	size   int
	ticket uint64
}

// awaitsPort reports whether the port will certainly report on one of the appends in sent.
func (b *backlog) awaitsPort() bool { return b.sentBytes >= largeAppend }

// busy reports whether appends are waiting, or the port will report on some.
func (b *backlog) busy() bool { return len(b.waiting) > 0 || b.awaitsPort() }

// isReady reports whether an append waits that the port would probably take.
func (b *backlog) isReady() bool {
	if b.draining && b.sentBytes > backlogBytes {
		return false
	}
	return len(b.waiting) > 0 && !b.full && b.sentBytes < maxSentBytes
}

// isDrained reports whether the reasons for queueing have passed. The port's ack is not enough for that, because
// it precedes the delivery, which a small append on another port could overtake.
func (b *backlog) isDrained() bool {
	return len(b.waiting) == 0 && b.accepted >= b.queuedEnd && b.sentBytes <= maxRepeatedBytes
}

// add queues m.
func (b *backlog) add(m *raftpb.Message) {
	// An append without entries says nothing that the next one does not.
	if last := len(b.waiting) - 1; last >= 0 && len(b.waiting[last].Entries) == 0 {
		b.waiting = b.waiting[:last]
	}
	b.waiting = append(b.waiting, m)
}

// take removes and returns the first waiting append.
func (b *backlog) take() *raftpb.Message {
	m := b.waiting[0]
	b.waiting[0] = nil
	b.waiting = b.waiting[1:]
	return m
}

// record notes that m is being given to the port, and returns its ticket, which may be 0. Followers that are sent
// the same large append get the same ticket, which lets them share a frame.
func (b *backlog) record(m *raftpb.Message) (ticket uint64) {
	if len(m.Entries) == 0 {
		return 0
	}

	size := wire.EntriesSize(m)
	b.sentBytes += size
	b.unticketed += size
	if b.unticketed >= largeAppend {
		b.unticketed = 0
		ticket = wire.AppendTickets.Ticket(endOf(m))
	}
	b.sent = append(b.sent, sentAppend{m: m, size: size, ticket: ticket})
	return ticket
}

// settle forgets the append with the given ticket, and its predecessors, because a port keeps their order.
func (b *backlog) settle(ticket uint64) {
	b.forgetSent(1 + slices.IndexFunc(b.sent, func(a sentAppend) bool { return a.ticket == ticket }))
}

// accept records the follower's ack of index.
func (b *backlog) accept(index uint64) {
	if index > b.accepted {
		b.accepted = index
		b.rejecting = false
	}

	n := 0
	for n < len(b.sent) && endOf(b.sent[n].m) <= index {
		n++
	}
	b.forgetSent(n)
}

// forgetSent removes the first n appends from sent.
func (b *backlog) forgetSent(n int) {
	if n == 0 {
		return
	}

	for _, a := range b.sent[:n] {
		b.sentBytes -= a.size
	}
	b.sent = slices.Delete(b.sent, 0, n)
	b.unticketed = min(b.unticketed, b.sentBytes)
	b.full = false
}

// requeue moves the appends from sent[first] on back to the front of waiting.
func (b *backlog) requeue(first int) {
	again := make([]*raftpb.Message, 0, len(b.sent)-first+len(b.waiting))
	for _, a := range b.sent[first:] {
		again = append(again, a.m)
		b.sentBytes -= a.size
	}
	b.waiting = append(again, b.waiting...)
	b.sent = slices.Delete(b.sent, first, len(b.sent))
	b.queued = true
	b.full = false

	b.unticketed = 0
	for _, a := range b.sent {
		b.unticketed += a.size
		if a.ticket != 0 {
			b.unticketed = 0
		}
	}
}

// indexOf returns the position of m in sent, or -1.
func (b *backlog) indexOf(m *raftpb.Message) int {
	return slices.IndexFunc(b.sent, func(a sentAppend) bool { return a.m == m })
}
