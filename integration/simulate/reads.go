package simulate

import (
	"encoding/binary"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/core/engine"
)

// A read is a pending get.
type read struct {
	engine.Read
	call    *call
	tries   uint64        // number of distinct ReadIndex requests
	againAt time.Duration // when to repeat the ReadIndex request; zero for never
	byRaft  bool          // raft has answered; otherwise only a quorum read can complete the get
}

// readAgain is the interval at which etcd repeats an unanswered ReadIndex request.
const readAgain = 500 * time.Millisecond

// context returns the ReadIndex context, which identifies the read and distinguishes its retries.
func (r *read) context() []byte {
	return binary.LittleEndian.AppendUint64(nil, r.call.number|(r.tries-1)<<48)
}

// read starts a linearizable read. It returns false if there is no leader, no quorum read is possible,
// and the member would not repeat the read.
func (n *node) read(call *call) bool {
	// Half of a leader's reads stand for those of etcd's server, and the others for those of its clients.
	testsLeadership := n.leads && call.number%2 == 0
	if s := n.shared(); s != nil {
		return s.add(call, testsLeadership)
	}

	r := &read{Read: n.eng.BeginRead(n.instant(), testsLeadership), call: call}
	isRepeated := n.options.Retries && n.c.cfg.hasFastFollowers()
	if n.lead == raft.None && r.Question == 0 && !isRepeated {
		return false
	}
	if h := n.c.cfg.hooks.staleReads; h != nil && h(n.m) {
		call.done(n.state.value[call.key])
		return true
	}

	if r.Gathers {
		n.gather(call, func() { n.features.Reads.Ask(n.instant(), r.Question) })
	}

	n.reads = append(n.reads, r)
	n.stepReads()
	n.settle()
	return true
}

// gather calls ask for a get soon, but now and then so late that its question has been asked already.
func (n *node) gather(get *call, ask func()) {
	n.c.report.GatheredReads++

	delay := 100 * time.Microsecond
	if get.number%16 == 0 {
		delay = 20 * time.Millisecond
	}
	n.sim.After(delay, func() {
		ask()
		n.settle()
	})
}

// readStates passes raft's read indexes to the reads that requested them.
func (n *node) readStates(states []raft.ReadState) {
	if s := n.shared(); s != nil {
		s.ready(states)
	}
	for _, rs := range states {
		i := slices.IndexFunc(n.reads, func(r *read) bool {
			return r.tries > 0 && string(r.context()) == string(rs.RequestCtx)
		})
		if i >= 0 {
			r := n.reads[i]
			r.Raft(rs.Index)
			r.byRaft = true
			r.againAt = 0
			n.reads = append(slices.Delete(n.reads, i, i+1), r) // Reads complete in the order of the responses.
		}
	}
	n.stepReads()
}

// majority applies the result of a quorum read to the reads that wait for it.
func (n *node) majority(answer engine.ReadIndex) {
	if s := n.shared(); s != nil {
		s.majority(answer)
	}
	for _, r := range n.reads {
		if r.Question != 0 && r.Question <= answer.Question {
			r.Majority(answer.Index)
		}
	}
	n.stepReads()
}

// stepReads advances all pending reads and completes those that are ready.
func (n *node) stepReads() {
	if s := n.shared(); s != nil {
		s.step()
	}
	if len(n.reads) == 0 {
		return
	}

	now := n.instant()
	next := time.Duration(0)
	var done []*read
	n.reads = slices.DeleteFunc(n.reads, func(r *read) bool {
		s := n.eng.ReadStep(now, &r.Read, n.applied)
		if s.Done {
			done = append(done, r)
		}
		if s.Done || r.call.over {
			return true
		}

		if s.AskRaft {
			r.tries++
		}
		retryDue := r.againAt != 0 && now.Mono >= r.againAt
		if s.AskRaft || retryDue {
			n.rn.ReadIndex(r.context())
			r.againAt = 0
			if n.c.cfg.hasFastFollowers() {
				r.againAt = now.Mono + readAgain
			}
		}

		for _, at := range [...]time.Duration{s.Until, r.againAt} {
			if at != 0 && (next == 0 || at < next) {
				next = at
			}
		}
		return false
	})

	n.wakeReads(next)
	for _, r := range done {
		n.c.checks.read(n, r)
		r.call.done(n.state.value[r.call.key])
	}
}

// wakeReads schedules stepReads for the given local time. It does nothing if at is zero.
func (n *node) wakeReads(at time.Duration) {
	wakesInTime := n.readsAt != 0 && n.readsAt <= at
	if at == 0 || wakesInTime {
		return
	}

	n.readsAt = at
	n.sim.After(n.m.until(at), func() {
		if n.readsAt == at {
			n.readsAt = 0
			n.stepReads()
			n.settle()
		}
	})
}
