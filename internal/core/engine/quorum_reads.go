package engine

import (
	"cmp"
	"slices"
	"time"

	"github.com/raftdv/dv/internal/core/reach"
	"github.com/raftdv/dv/ordered"
)

// questions holds the state of this member's quorum reads.
//
// A question asks the other voters for the last index on their disks. Every write that was
// acknowledged before the question is stored on a majority, so the highest answer of any majority
// covers it. A read that waits until that index is applied does not need the leader.
//
// A question is a sequence number in the state that this member publishes. Peers answer by
// publishing the same number, next to their last index.
type questions struct {
	last     uint64 // number of the newest quorum request; new reads may share it until it has been sent
	carried  bool
	at       time.Duration // when the newest quorum request was made
	nextAt   time.Duration // when the next quorum request is due, or 0 if no read waits for it
	answered uint64        // number of the newest quorum request that a majority has answered

	roundTrip time.Duration // smoothed time until an answer, at most maxQuorumWait
	timed     uint64        // number of the quorum request whose round trip is being measured, or 0
	timedAt   time.Duration
}

// heardAnswer is the newest quorum read request that a member has answered, and the member's last
// log index at that time.
type heardAnswer struct{ question, index uint64 }

const (
	// questionsAtOnce is the maximum number of quorum read requests that are sent per round trip.
	questionsAtOnce = 8
	// A majority may answer with an index that is never committed, because a new leader may
	// truncate the log. A read therefore also asks raft after two round trips, limited to the range
	// from minQuorumWait to maxQuorumWait.
	minQuorumWait = 2 * time.Millisecond
	maxQuorumWait = 250 * time.Millisecond
	// floorPollInterval is how often a blocked read checks for a new leader. Such a read waits for
	// entries that followers may have committed early, and a new leader makes that wait
	// unnecessary.
	floorPollInterval = 10 * time.Millisecond
)

// ReadIndex is a majority's answer to the quorum read request with the number Question. Reads that
// wait for that request or an earlier one can be served once Index is applied.
type ReadIndex struct{ Question, Index uint64 }

// Read is the state of one linearizable read at this member. The caller calls Engine.ReadStep until
// the read is done: immediately, after passing an answer to Majority or Raft, when the requested
// index is applied, and at the requested time.
type Read struct {
	// Question identifies the read's quorum request. Output.Read will report this or a later
	// number. It is 0 if the read uses only raft.
	Question uint64

	leads    bool
	majority uint64        // the majority's answer, or 0 if there is none yet
	askAt    time.Duration // when to ask raft
	asked    bool          // raft has been asked
	answered bool          // raft has answered
	index    uint64        // raft's answer
	floor    floor
}

// Majority records the read index that a majority has returned. The index must come from an
// Output.Read that answers this read's request or a later one, so its request number (Question) is
// at least r.Question.
func (r *Read) Majority(index uint64) {
	if r.majority == 0 {
		r.majority = index
	}
}

// Raft records the read index that raft returned. The index may be 0 if it is already applied.
func (r *Read) Raft(index uint64) { r.answered, r.index = true, index }

// ReadStep tells the caller how to continue a read.
type ReadStep struct {
	// Done is true if the read can be served from the applied state.
	Done bool
	// AskRaft is true if the caller must call raft's ReadIndex now. It may be true again after raft
	// has answered.
	AskRaft bool
	// Applied is the index to wait for, or 0 if none is known yet.
	Applied uint64
	// Until is the latest time for the next call of Engine.ReadStep, or 0 if there is no deadline.
	Until time.Duration
}

// BeginRead begins a linearizable read. leads is true if raft considers this member the leader. A
// leader always asks raft, because that is how it finds out that it was replaced.
func (e *Engine) BeginRead(now ordered.Instant, leads bool) (r Read) {
	if r.leads = leads; !e.cfg.QuorumReads || leads {
		return r
	}
	e.begin(now)
	if r.Question = e.ask(); r.Question != 0 {
		r.askAt = e.now.Mono + min(max(2*e.early.questions.roundTrip, minQuorumWait), maxQuorumWait)
	}
	return r
}

// ReadStep returns the next step of the read r, given the applied index.
func (e *Engine) ReadStep(now ordered.Instant, r *Read, applied uint64) (s ReadStep) {
	y := e.early
	needs := max(r.index, r.floor.index)
	if byMajority := r.majority != 0 && applied >= r.majority; byMajority || r.answered && applied >= needs {
		switch {
		case y == nil || r.leads:
		case byMajority:
			y.counts.QuorumReads++
		default:
			y.counts.LeaderReads++
		}
		return ReadStep{Done: true}
	}
	// The read waits for entries that followers may have committed early, but a later leader may
	// have truncated them. Ask raft again, because the new leader's read index covers all commits.
	if r.answered && needs > r.index && y.sentTerm > r.floor.term {
		r.asked, r.answered = false, false
	}
	if !r.asked && now.Mono >= r.askAt {
		r.asked, r.floor = true, floor{}
		if y != nil && y.floor.term == y.sentTerm {
			r.floor = y.floor
		}
		s.AskRaft = true
	}
	if s.Applied = r.majority; r.answered && (needs < s.Applied || s.Applied == 0) {
		s.Applied = needs
	}
	switch {
	case !r.asked:
		s.Until = r.askAt
	case r.answered && needs > r.index:
		s.Until = now.Mono + floorPollInterval
	}
	return s
}

// ask returns the number of the quorum request that a new read must wait for, and starts a request
// if necessary. It returns 0 if no majority could answer or the leader is silent. A majority could
// answer without a leader, but clients and health checks use reads to test whether the cluster
// works.
func (e *Engine) ask() uint64 {
	y, q := e.early, &e.early.questions
	if !y.hearsLeader(e.now.Mono) {
		return 0
	}
	able := 1
	for _, id := range y.voters {
		if p := e.peer(id); p != nil && p.features.QuorumReads && !p.paused && p.route != reach.None {
			able++
		}
	}
	if len(y.voters) == 0 || able <= len(y.voters)/2 {
		return 0
	}
	e.markWaiting()
	isOpen := q.last != q.answered
	switch {
	case isOpen && !q.carried:
		return q.last
	case q.nextAt != 0:
		return q.last + 1
	case isOpen && e.now.Mono < q.at+q.roundTrip/questionsAtOnce:
		q.nextAt = q.at + q.roundTrip/questionsAtOnce
		return q.last + 1
	}
	e.askNext()
	return q.last
}

func (e *Engine) askNext() {
	q := &e.early.questions
	q.last++
	q.carried, q.at, q.nextAt = false, e.now.Mono, 0
	if q.timed == 0 {
		q.timed, q.timedAt = q.last, e.now.Mono
	}
	e.promptVoters()
}

// answerReads emits a ReadIndex if a majority has answered a quorum read request. An answer counts
// only if this member has applied all configuration changes that the answering member has stored.
func (e *Engine) answerReads() {
	y, q := e.early, &e.early.questions
	if q.last == q.answered || len(y.voters) == 0 {
		return
	}
	y.heard = y.heard[:0]
	if y.isCurrent() && y.disk.LastConfChange <= y.applied {
		y.heard = append(y.heard, heardAnswer{q.last, y.disk.Index})
	}
	for _, id := range y.voters {
		p := e.peer(id)
		if p == nil || p.early.section.Disk.Term == 0 || p.early.section.Disk.LastConfChange > y.applied {
			continue
		}
		for _, a := range p.early.section.PeerReads {
			if a.Member == e.cfg.Self && a.Incarnation == e.cfg.Incarnation {
				y.heard = append(y.heard, heardAnswer{a.Seq, p.early.section.Disk.Index})
			}
		}
	}
	majority := len(y.voters)/2 + 1
	if len(y.heard) < majority {
		return
	}
	slices.SortFunc(y.heard, func(a, b heardAnswer) int { return cmp.Compare(b.question, a.question) })
	question := y.heard[majority-1].question
	if question <= q.answered {
		return
	}
	y.heard = slices.DeleteFunc(y.heard, func(a heardAnswer) bool { return a.question < question })
	slices.SortFunc(y.heard, func(a, b heardAnswer) int { return cmp.Compare(a.index, b.index) })
	q.answered, e.out.Read = question, ReadIndex{question, y.heard[majority-1].index}
	if q.timed != 0 && question >= q.timed {
		// Limit the sample, because the answer may have been delayed by a link outage.
		took := min(e.now.Mono-q.timedAt, maxQuorumWait)
		if q.timed = 0; q.roundTrip == 0 {
			q.roundTrip = took
		}
		q.roundTrip += (took - q.roundTrip) / 8
	}
	// No quorum request is in flight, so send the next one without waiting for the rate limit.
	if q.nextAt != 0 && question == q.last {
		e.askNext()
	}
}
