package election

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// simEvent is a scheduled event of the simulation, optionally tied to one incarnation of a node. It
// delivers a raft message, delivers a peer's row or runs a function. If none of those is set, it
// wakes the node's arbiter at its deadline.
type simEvent struct {
	n           *node
	incarnation uint64
	m           *raftpb.Message
	row         *fabric.Row
	do          func()
}

// queue is a priority queue of events, ordered by time and then by insertion. The heap contains no
// pointers, so the garbage collector does not scan it.
type queue struct {
	heap  []key
	slots []simEvent
	free  []int32
	seq   uint64
}

type key struct {
	at   time.Duration
	seq  uint64
	slot int32
}

func (k *key) before(o *key) bool {
	if k.at != o.at {
		return k.at < o.at
	}
	return k.seq < o.seq
}

// due reports whether an event is scheduled at or before the given time.
func (q *queue) due(until time.Duration) bool { return len(q.heap) > 0 && q.heap[0].at <= until }

func (q *queue) push(at time.Duration, h simEvent) {
	slot := int32(len(q.slots))
	if n := len(q.free); n > 0 {
		slot = q.free[n-1]
		q.free = q.free[:n-1]
		q.slots[slot] = h
	} else {
		q.slots = append(q.slots, h)
	}

	// Add the key as a leaf, and sift it up.
	q.seq++
	k := key{at: at, seq: q.seq, slot: slot}
	i := len(q.heap)
	q.heap = append(q.heap, k)
	for i > 0 {
		up := (i - 1) / 2
		if !k.before(&q.heap[up]) {
			break
		}
		q.heap[i] = q.heap[up]
		i = up
	}
	q.heap[i] = k
}

func (q *queue) pop() (time.Duration, simEvent) {
	top := q.heap[0]
	n := len(q.heap) - 1

	// Replace the root with the last key, and sift that down.
	k := q.heap[n]
	q.heap = q.heap[:n]
	for i := 0; n > 0; {
		down := 2*i + 1
		if down+1 < n && q.heap[down+1].before(&q.heap[down]) {
			down++
		}
		if down >= n || !q.heap[down].before(&k) {
			q.heap[i] = k
			break
		}
		q.heap[i] = q.heap[down]
		i = down
	}

	h := q.slots[top.slot]
	q.slots[top.slot] = simEvent{}
	q.free = append(q.free, top.slot)
	return top.at, h
}
