package engine

import (
	"cmp"
	"slices"
	"time"

	"github.com/raftdv/dv/ordered"
)

// questions are what this member asks the others for its clients' reads: which is the last index on your disk?
// What was acknowledged before the question is on the disks of a majority, so any majority's greatest answer covers it. A read
// that waits until that is applied does not need the leader's answer.
//
// A question is a number in the row. Others repeat it in theirs, beside their last index.
type questions struct {
	last     uint64 // the newest number; reads that begin wait for it until a row has carried it
	carried  bool
	at       time.Duration // when it was asked
	nextAt   time.Duration // when the next one is asked, for which reads wait already; 0: none do
	answered uint64        // the newest one that was answered

	roundTrip time.Duration // how long answers take, up to maxMajority
	timed     uint64        // the question that is measured; 0: none
	timedAt   time.Duration
}

// heardAnswer is the newest question that a member has answered, and its last index then.
type heardAnswer struct{ question, index uint64 }

const (
	// questionsAtOnce is how many questions are under way at most, one behind the other.
	questionsAtOnce = 8
	// A majority may name an index that never comes, as a new leader may cut the log. So raft is asked as well when two
	// round trips have passed, within these bounds.
	minQuorumWait = 2 * time.Millisecond
	maxQuorumWait = 250 * time.Millisecond
	// floorPollInterval is how often a read looks whether the floor that it waits for still counts.
	floorPollInterval = 10 * time.Millisecond
)

// ReadIndex is what a majority answered: reads that wait for this question, or an earlier one, can be answered when the
// index is applied.
type ReadIndex struct{ Question, Index uint64 }

// Read is one linearizable read at this member. Its owner calls Engine.ReadStep until that says that the read is done: at once,
// and again when an answer came (which it gives to Majority or Raft before), when what it waits for is applied, and when it is time.
type Read struct {
	// Question is what a majority is asked: Output.Read will name it, or a later one. 0: nobody is asked but raft.
	Question uint64

	leads    bool
	majority uint64        // what it said; 0: nothing yet
	askAt    time.Duration // raft is asked then,
	asked    bool          // was asked,
	answered bool          // and has answered
	index    uint64        // with this
	floor    floor
}

// Majority takes the index of an Output.Read whose question is not below the read's.
func (r *Read) Majority(index uint64) {
	if r.majority == 0 {
		r.majority = index
	}
}

// Raft takes the read index that raft named after it was asked; 0 if that is applied already.
func (r *Read) Raft(index uint64) { r.answered, r.index = true, index }

// ReadStep is what a read needs next.
type ReadStep struct {
	// Done: what is applied answers the read.
	Done bool
	// AskRaft: raft's ReadIndex is to be called, now. It may be so again after raft has answered.
	AskRaft bool
	// Applied is the index to wait for; 0: none is known yet.
	Applied uint64
	// Until is when to look again at the latest; 0: any time.
	Until time.Duration
}

// BeginRead begins a read. leads: raft takes this member for the leader, which has to ask raft, as it may find out by that that
// it was replaced.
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

// ReadStep says what a read needs next, with all up to an index applied.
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
	if r.answered && needs > r.index && y.sentTerm > r.floor.term { // a later leader may have cut the log there, and knows all that counts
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

// ask has a majority asked, and returns the question; 0: there is none that could answer, or no leader. A majority could answer
// without one, but a read is also how clients and health checks find out whether the cluster works.
func (e *Engine) ask() uint64 {
	y, q := e.early, &e.early.questions
	if !y.hearsLeader(e.now.Mono) {
		return 0
	}
	able := 1
	for _, id := range y.voters {
		if p := e.peer(id); p != nil && p.features.QuorumReads && !p.paused && p.route != None {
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

// answerReads looks whether a majority has answered a question. An answer counts if this member's configuration has all
// changes that whoever gave it has on disk.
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
		took := min(e.now.Mono-q.timedAt, maxQuorumWait) // a later answer may have waited for a link that was cut
		if q.timed = 0; q.roundTrip == 0 {
			q.roundTrip = took
		}
		q.roundTrip += (took - q.roundTrip) / 8
	}
	if q.nextAt != 0 && question == q.last { // there is none left to keep a distance from
		e.askNext()
	}
}
