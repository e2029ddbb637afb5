package simulate

import (
	"maps"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/core/engine"
)

const checkQ2 = "Q2"

// sharedReadCheck checks the gets of one process whose reads share requests. It orders their events by a counter.
type sharedReadCheck struct {
	events    uint64
	reads     map[string]begunRead // by context
	requests  map[string]uint64    // when each request was first passed to raft
	questions map[uint64]uint64    // when each open question was last joined

	// Raft, and a majority, have answered for the reads that began before these events.
	byRaft     uint64
	byMajority uint64
}

type begunRead struct {
	engine.SharedRead
	call  *call
	event uint64
}

func (k *sharedReadCheck) init() {
	k.reads = map[string]begunRead{}
	k.requests = map[string]uint64{}
	k.questions = map[uint64]uint64{}
}

func (k *sharedReadCheck) next() uint64 {
	k.events++
	return k.events
}

func (k *sharedReadCheck) began(call *call, r engine.SharedRead) {
	k.reads[string(r.Context)] = begunRead{SharedRead: r, call: call, event: k.next()}
}

func (k *sharedReadCheck) requested(context []byte) {
	if k.requests[string(context)] == 0 {
		k.requests[string(context)] = k.next()
	}
}

func (k *sharedReadCheck) raftAnswered(context []byte) {
	k.byRaft = max(k.byRaft, k.requests[string(context)])
}

func (k *sharedReadCheck) questioned(question uint64) {
	if question != 0 {
		k.questions[question] = k.next()
	}
}

func (k *sharedReadCheck) majorityAnswered(answered uint64) {
	maps.DeleteFunc(k.questions, func(question, event uint64) bool {
		if question <= answered {
			k.byMajority = max(k.byMajority, event)
		}
		return question <= answered
	})
}

// served checks a get that has finished, and returns its call, or nil if there is none.
func (k *sharedReadCheck) served(n *node, now time.Duration, s raft.ReadState) *call {
	r, ok := k.reads[string(s.RequestCtx)]
	delete(k.reads, string(s.RequestCtx))

	byRaft := r.event < k.byRaft
	switch {
	case !ok:
		n.c.fail(checkQ2, "%s serves a get twice", n.m.id)
		return nil
	case now >= r.Deadline:
		n.c.fail(checkQ2, "%s serves a get %v after its deadline", n.m.id, now-r.Deadline)
	case !byRaft && r.event > k.byMajority:
		n.c.fail(checkQ2, "%s serves a get, but has answers only to requests that it made before the get began", n.m.id)
	case !byRaft && r.TestsLeadership:
		n.c.fail(checkQ2, "%s serves a get that tests its leadership without an answer from raft", n.m.id)
	}

	n.c.checks.read(n, &read{call: r.call, byRaft: byRaft})
	return r.call
}
