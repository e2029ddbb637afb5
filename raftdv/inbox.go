package raftdv

import (
	"context"
	"slices"
	"sync"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/groupcommit"
	"github.com/raftdv/dv/internal/transport"
)

// An inbox holds up to maxInputs inputs of each urgency, with up to about maxInputBytes of entries. Further ones
// block, as they would in a raft.Node. These limits concern a raft that is slow. What it has taken is limited only by
// raft.Config.
const (
	maxInputs     = 4096
	maxInputBytes = 64 << 20
)

// An urgency says when raft's goroutine must wake up for an input.
type urgency uint8

const (
	// none is below the urgency of any input.
	none urgency = iota
	// forAppend is that of a leader's proposals and attempts, which matter only if the leader may append.
	forAppend
	// forReady is that of a peer's message, which matters only if raft may make a Ready.
	forReady
	// atOnce is that of a function, and of a follower's proposal.
	atOnce
)

// An input is a message for raft, a proposal of this member, or a function to call on raft's goroutine.
type input struct {
	m    *raftpb.Message
	call *transport.Call
	f    func()
	// overtakes lets f run before earlier messages of peers, as a proposal of this member may.
	overtakes bool

	urgency urgency // set by the inbox
}

// size returns the bytes of data in the entries of in.
func (in input) size() uint64 {
	if in.call != nil {
		return uint64(len(in.call.Entry.GetData()))
	}
	return dataSize(in.m.GetEntries())
}

// An inbox is the queue of inputs for raft's goroutine. It wakes that goroutine only for those that it can act on,
// and keeps the network's readers from waiting for it.
type inbox struct {
	wake    chan struct{}   // signaled when take should be called
	stopped <-chan struct{} // closed when take will no longer be called

	mu      sync.Mutex // guards the fields below
	inputs  []input
	used    [atOnce + 1]usage // by urgency, so that the program's proposals leave room for the peers' messages
	highest urgency           // of the inputs
	wakeFor urgency           // the least urgency that signals wake, or none
	room    chans.Broadcast   // woken by take
}

type usage struct {
	inputs int
	bytes  uint64
}

// reaches reports whether u has reached either limit, divided by divisor.
func (u usage) reaches(divisor int) bool {
	return u.inputs >= maxInputs/divisor || u.bytes >= maxInputBytes/uint64(divisor)
}

// add queues in as soon as there is room. If it returns an error, in is not queued.
func (q *inbox) add(ctx context.Context, in input, u urgency) error {
	if chans.IsClosed(q.stopped) {
		return raft.ErrStopped
	}

	q.mu.Lock()
	for q.used[u].reaches(1) {
		room := q.room.Next()
		q.mu.Unlock()
		select {
		case <-room:
		case <-ctx.Done():
			return ctx.Err()
		case <-q.stopped:
			return raft.ErrStopped
		}
		q.mu.Lock()
	}

	q.addAndUnlock(in, u)
	return nil
}

// post queues f whether or not there is room, so raft's own goroutine may call it. The caller must bound its calls.
func (q *inbox) post(f func()) { q.postInput(input{f: f}) }

// postOvertaking is like post for a function that does not depend on the peers' messages.
func (q *inbox) postOvertaking(f func()) { q.postInput(input{f: f, overtakes: true}) }

func (q *inbox) postInput(in input) {
	if !chans.IsClosed(q.stopped) {
		q.mu.Lock()
		q.addAndUnlock(in, atOnce)
	}
}

func (q *inbox) addAndUnlock(in input, u urgency) {
	in.urgency = u
	q.inputs = append(q.inputs, in)

	wakes := q.count(in) >= q.wakeFor && q.wakeFor != none
	if wakes {
		q.wakeFor = none
	}
	q.mu.Unlock()

	if wakes {
		chans.Signal(q.wake)
	}
}

// count adds in to used and highest, and returns the urgency that it has in a queue this long. The caller must hold mu.
func (q *inbox) count(in input) urgency {
	u := in.urgency
	used := &q.used[u]
	used.inputs++
	used.bytes += in.size()

	// So many attempts end the leader's wait for a commit.
	if used.bytes > groupcommit.MaxBytes {
		u = max(u, forReady)
	}

	// The inbox fills up only if raft is slow, and not because the program is.
	if used.reaches(2) {
		u = atOnce
	}
	q.highest = max(q.highest, u)
	return u
}

// listen returns a channel that is signaled once there is an input of at least the given urgency.
func (q *inbox) listen(u urgency) <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.wakeFor = u
	if q.highest >= u {
		chans.Signal(q.wake)
	}
	return q.wake
}

// take removes and returns all inputs, oldest first. It keeps spare, which must be empty, for the next ones.
func (q *inbox) take(spare []input) []input {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.takeLocked(spare)
}

func (q *inbox) takeLocked(spare []input) []input {
	inputs := q.inputs
	q.inputs = spare
	clear(q.used[:])
	q.highest = none
	q.wakeFor = none
	q.room.Wake()
	return inputs
}

// takeUrgent is like take, but leaves the peers' messages, unless they are many or another input must follow them.
func (q *inbox) takeUrgent(spare []input) []input {
	q.mu.Lock()
	defer q.mu.Unlock()

	overtakes := func(in input) bool { return in.call != nil || in.overtakes }
	mustFollow := func(in input) bool { return !overtakes(in) && (in.f != nil || endsHolding(in.m)) }
	if q.used[forReady].reaches(2) || q.used[forAppend].reaches(2) || slices.ContainsFunc(q.inputs, mustFollow) {
		return q.takeLocked(spare)
	}

	clear(q.used[:])
	q.highest = none
	q.inputs = slices.DeleteFunc(q.inputs, func(in input) bool {
		if overtakes(in) {
			spare = append(spare, in)
		} else {
			q.count(in)
		}
		return overtakes(in)
	})
	q.room.Wake()
	return spare
}
