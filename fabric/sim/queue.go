package sim

import "github.com/raftdv/dv/fabric"

// event is a scheduled occurrence in the simulation.
type event struct {
	kind    kind
	lane    uint8
	corrupt bool
	room    bool // the ack reopens the receive window
	gen     uint32
	link    *link
	// range of sequence numbers sent or acked
	lo uint64
	hi uint64
	// floor is the lowest sequence number that the sender has not yet reported as acknowledged or
	// lost. In an ack, it is the first frame that the receiver lacks.
	floor uint64
	row   *fabric.Row
	call  func()
	port  *Port
}

type kind uint8

const (
	evFrames kind = iota
	evAck
	evTimer
	evRow
	evRowAck
	evRowTimer
	evDrain
	evUp
	evCheck
	evBye
	evCall
	evNIC
)

var kindNames = [...]string{
	evFrames:   "frames",
	evAck:      "ack",
	evTimer:    "timer",
	evRow:      "row",
	evRowAck:   "row ack",
	evRowTimer: "row timer",
	evDrain:    "drain",
	evUp:       "up",
	evCheck:    "check",
	evBye:      "bye",
	evCall:     "call",
	evNIC:      "nic",
}

// key orders events by time, then by when they were scheduled. It holds no
// pointer, so that the heap moves 16 bytes and no write barrier runs.
type key struct {
	at  int64
	ord uint64 // insertion count in the high bits, slot in the low bits
}

const (
	slotBits = 24
	// maxPending limits the number of scheduled events.
	maxPending = 1 << slotBits
)

func (a key) before(b key) bool {
	if a.at != b.at {
		return a.at < b.at
	}
	return a.ord < b.ord
}

// queue is a 4-ary min-heap of events.
type queue struct {
	keys  []key
	slots []event
	free  []uint32
	count uint64
}

// push schedules an event and returns it for the caller to fill in.
func (q *queue) push(at int64) *event {
	var slot uint32
	if n := len(q.free); n > 0 {
		slot = q.free[n-1]
		q.free = q.free[:n-1]
	} else {
		if len(q.slots) == maxPending {
			panic("sim: more than 16 million pending events; a handler or timer may be scheduling in a loop")
		}
		slot = uint32(len(q.slots))
		q.slots = append(q.slots, event{})
	}

	k := key{at: at, ord: q.count<<slotBits | uint64(slot)}
	q.count++

	// Move a vacancy up from the end of the heap to where k belongs.
	i := len(q.keys)
	q.keys = append(q.keys, k)
	for i > 0 {
		up := (i - 1) / 4
		if !k.before(q.keys[up]) {
			break
		}
		q.keys[i] = q.keys[up]
		i = up
	}
	q.keys[i] = k
	return &q.slots[slot]
}

// pop removes the earliest event. The queue must not be empty.
func (q *queue) pop() (at int64, ev event) {
	first := q.keys[0]

	// The last key fills the vacancy.
	n := len(q.keys) - 1
	k := q.keys[n]
	q.keys = q.keys[:n]
	if n > 0 {
		q.keys[q.sink(k)] = k
	}

	// Return a copy, because handling the event may reuse the slot.
	slot := uint32(first.ord & (maxPending - 1))
	ev = q.slots[slot]
	q.slots[slot] = event{}
	q.free = append(q.free, slot)
	return first.at, ev
}

// sink moves the vacancy at the root of the heap down, and returns the position at which k belongs.
func (q *queue) sink(k key) int {
	i := 0
	n := len(q.keys)
	for {
		child := 4*i + 1
		if child >= n {
			return i
		}

		least := child
		for c := child + 1; c < min(child+4, n); c++ {
			if q.keys[c].before(q.keys[least]) {
				least = c
			}
		}

		if !q.keys[least].before(k) {
			return i
		}
		q.keys[i] = q.keys[least]
		i = least
	}
}
