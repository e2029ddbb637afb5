package multiraft

import (
	"bytes"
	"sync"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
)

const (
	// maxInboxBytes limits the received frames that wait for the loop. Beyond it, delivery blocks
	// and the senders run out of flow-control credit.
	maxInboxBytes = 16 << 20
	// maxSpareEvents limits the events and frames for which a round keeps room when it is reset.
	maxSpareEvents = 1024
	// chunkSize is the size of the buffers that hold received frames. It admits the largest append that has
	// several entries. A larger frame gets a buffer of its own.
	chunkSize = 256 << 10
)

type chunk [chunkSize]byte

var chunks = sync.Pool{New: func() any { return new(chunk) }}

type eventKind uint8

const (
	eventFrame eventKind = iota
	eventAcked
	eventLost
	eventExited
	eventAdvance
	eventCall
)

// An event is one input of the loop.
type event struct {
	kind   eventKind
	peer   fabric.MemberID
	ticket uint64
	call   *call
}

// A round holds the events that the loop handles before it asks the core for output.
type round struct {
	events []event
	bodies [][]byte // one for each eventFrame, in the same order
	size   int      // the total length of bodies

	// A single buffer that grew with a burst would be copied again and again.
	chunks []*chunk
	free   []byte // the unused end of the last chunk
}

// copy returns a copy of a body of at most chunkSize bytes, which is valid until reset.
func (r *round) copy(body []byte) []byte {
	if len(body) > len(r.free) {
		c := chunks.Get().(*chunk)
		r.chunks = append(r.chunks, c)
		r.free = c[:]
	}

	n := copy(r.free, body)
	copied := r.free[:n:n]
	r.free = r.free[n:]
	return copied
}

// reset empties r.
func (r *round) reset() {
	for _, c := range r.chunks {
		chunks.Put(c)
	}
	*r = round{events: emptied(r.events), bodies: emptied(r.bodies), chunks: emptied(r.chunks)}
}

// emptied returns an empty slice that reuses list, unless that is large.
func emptied[T any](list []T) []T {
	if cap(list) > maxSpareEvents {
		return nil
	}

	clear(list) // The elements would keep proposals and frames from being collected.
	return list[:0]
}

// An inbox queues the events for the loop, in order.
//
// Frames are limited by maxInboxBytes. All other events are limited by their sources: each one is
// the result of an outstanding frame, snapshot or batch, is one of a group's limited proposals, or has
// a goroutine that waits for it.
type inbox struct {
	wake chan struct{} // signaled when next stops being empty, and on close

	mu     sync.Mutex // guards the fields below
	room   sync.Cond  // signaled when next has been emptied, and on close
	next   round
	closed bool
}

func (in *inbox) init() {
	in.wake = make(chan struct{}, 1)
	in.room.L = &in.mu
}

// add queues e. It returns false if the inbox is closed.
func (in *inbox) add(e event) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.addLocked(e)
}

func (in *inbox) addLocked(e event) bool {
	if in.closed {
		return false
	}

	in.next.events = append(in.next.events, e)
	if len(in.next.events) == 1 {
		chans.Signal(in.wake)
	}
	return true
}

// take exchanges the empty round r for the queued events. If closed is true, no more will follow.
func (in *inbox) take(r *round) (closed bool) {
	in.mu.Lock()
	defer in.mu.Unlock()

	*r, in.next = in.next, *r
	chans.Drain(in.wake) // The signal refers to the events that were just taken.

	in.room.Broadcast()
	return in.closed
}

func (in *inbox) close() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.closed = true
	in.room.Broadcast()
	chans.Signal(in.wake)
}

// addFrame queues a copy of a received frame. It blocks while the inbox is full.
func (in *inbox) addFrame(from fabric.MemberID, body []byte) {
	// The loop and the program's calls must not wait for a large copy.
	large := len(body) > chunkSize
	if large {
		body = bytes.Clone(body)
	}

	in.mu.Lock()
	defer in.mu.Unlock()
	for in.next.size >= maxInboxBytes && !in.closed {
		in.room.Wait()
	}
	if queued := in.addLocked(event{kind: eventFrame, peer: from}); !queued {
		return
	}

	if !large {
		body = in.next.copy(body)
	}
	in.next.bodies = append(in.next.bodies, body)
	in.next.size += len(body)
}

// addOutcome queues the ack or loss of a sent frame.
func (in *inbox) addOutcome(to fabric.MemberID, ticket uint64, acked bool) {
	kind := eventLost
	if acked {
		kind = eventAcked
	}
	in.add(event{kind: kind, peer: to, ticket: ticket})
}
