package engine

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/raftdv/dv/internal/order/endpoint"
)

// Reads serves this member's linearizable reads, through raft or as quorum reads.
//
// A quorum read begins with a question, which asks the other voters for the last index on their
// disks. Every write that was acknowledged before the question is stored on a majority, so the
// highest answer of any majority covers it. A read that waits until that index is applied does not
// need the leader.
//
// The leader needs less from the answers. It knows which writes may have been acknowledged in its own term,
// so a majority need only show that it has stored no entry of a later one.
//
// A question is a sequence number in this member's row. Peers answer by publishing the same number,
// next to their last index.
type Reads struct {
	*env
	log *positions

	// questions counts a question as sent once a row has carried it.
	questions sharing

	// asLeader covers the writes that this member, as the leader, had committed or offered for early commit when a
	// row first carried the last question. It is zero until then, and if the member did not lead then.
	asLeader leaderIndex

	// See ServeCounts.
	quorumReads uint64
	leaderReads uint64

	answers []voterAnswer // buffer for collectAnswers
}

// A voterAnswer is the end of a voter's log at some time after it has seen a question.
type voterAnswer struct {
	question uint64
	term     uint64
	index    uint64
}

const (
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

// ReadIndex is a majority's answer to a question. The reads that wait for that question or an
// earlier one can be served once Index is applied.
type ReadIndex struct {
	Question uint64
	Index    uint64
}

// Read is the state of one linearizable read at this member. The caller calls Reads.Step until the
// read is done: immediately, after passing an answer to Majority or Raft, when the requested index
// is applied, and at the requested time.
type Read struct {
	// Question is the question that the read waits for. Output.Read will report this or a later one.
	// It is 0 if the read uses only raft.
	Question uint64
	// Gathers is true if the question has not been asked yet, because further reads are likely to share it. The
	// caller should let the reads that are ready begin, and then call Reads.Ask.
	Gathers bool

	testsLeadership bool   // see Reads.Begin
	others          uint64 // the number of further reads that it stands for; see SharedReads

	majority uint64        // the majority's answer, or 0 if there is none yet
	askAt    time.Duration // when to ask raft
	asked    bool          // raft has been asked
	answered bool          // raft has answered
	index    uint64        // raft's answer
	floor    floor         // when raft was asked
}

// Majority records the index of an Output.Read whose Question is at least r.Question.
func (r *Read) Majority(index uint64) {
	if r.majority == 0 {
		r.majority = index
	}
}

// Raft records the read index that raft returned. The index may be 0 if it is already applied.
func (r *Read) Raft(index uint64) {
	r.answered = true
	r.index = index
}

// waitsForFloor reports whether raft's answer lacks entries that may have been committed early.
func (r *Read) waitsForFloor() bool {
	return r.answered && r.floor.index > r.index
}

// ReadStep tells the caller how to continue a read.
type ReadStep struct {
	// Done is true if the read can be served from the applied state.
	Done bool
	// AskRaft is true if the caller must call raft's ReadIndex now. It may be true again after raft
	// has answered.
	AskRaft bool
	// Applied is the index to wait for, or 0 if none is known yet.
	Applied uint64
	// Until is the latest time for the next call of Reads.Step, or 0 if there is no deadline.
	Until time.Duration
}

// Floor returns the index that must be applied before this member gives a response that has to be
// current but is not confirmed by raft, such as the remaining time of a lease. It returns 0 if
// there is no need to wait.
func (q *Reads) Floor() uint64 { return q.log.currentFloor().index }

// AheadLimit returns the index up to which this member may apply committed entries before raft delivers them.
// The other voters can then commit those entries early, and so do not fall further behind than without it.
func (q *Reads) AheadLimit() uint64 {
	switch {
	case len(q.log.voters) == 0 || !q.log.allCommitEarly():
		return 0
	case q.log.isLeader():
		return q.Floor() // Followers learn of any other commit only after the leader's sync.
	}
	return math.MaxUint64
}

// Begin begins a linearizable read. testsLeadership is true if this member considers itself the leader, and
// relies on the read to find out that it was replaced. Such a read asks only raft, because a majority also
// answers a former leader.
func (q *Reads) Begin(now endpoint.Instant, testsLeadership bool) Read {
	if !q.cfg.QuorumReads || testsLeadership {
		return Read{testsLeadership: testsLeadership}
	}

	// One voter that understates its log can make a quorum read stale, and leaves no evidence.
	if q.cfg.Strict {
		return Read{}
	}
	q.begin(now)

	// A majority could answer without a leader, but clients and health checks use reads to test
	// whether the cluster works.
	leaderWorks := q.log.hearsLeader() || q.log.actsAsLeader()
	if !leaderWorks {
		return Read{}
	}

	// The list of voters is empty at a learner. The only voter's raft answers at once.
	voters := len(q.log.voters)
	able := q.votersThatCanAnswer()
	if voters <= 1 || able <= voters/2 {
		return Read{}
	}

	// A voter that cannot answer questions, such as a stock member, may be nearer than those that can. Raft is
	// then asked at the same time.
	var wait time.Duration
	if able == voters {
		wait = min(max(2*q.questions.roundTrip, minQuorumWait), maxQuorumWait)
	}

	q.log.markWaiting()
	question, action := q.questions.join(q.now)
	if action == askNow {
		q.ask()
	}
	return Read{Question: question, Gathers: action == askAfterGathering, askAt: q.now + wait}
}

// Ask asks the question of a read for which Read.Gathers is true, unless it has been asked meanwhile.
func (q *Reads) Ask(now endpoint.Instant, question uint64) {
	q.begin(now)
	if !q.questions.isAsked(question) {
		q.ask()
	}
}

// Step returns the next step of the read r, given the applied index.
func (q *Reads) Step(now endpoint.Instant, r *Read, applied uint64) ReadStep {
	raftIndex := max(r.index, r.floor.index)
	byMajority := r.majority != 0 && applied >= r.majority
	byRaft := r.answered && applied >= raftIndex
	if byMajority || byRaft {
		q.count(r, byMajority)
		return ReadStep{Done: true}
	}

	// A later leader may have truncated the entries up to the floor. Ask raft again, because the new
	// leader's read index covers all commits.
	if r.waitsForFloor() && q.log.sentTerm > r.floor.term {
		r.asked = false
		r.answered = false
	}

	var step ReadStep
	if !r.asked && now.Mono >= r.askAt {
		r.asked = true
		r.floor = q.log.currentFloor()
		step.AskRaft = true
	}

	// Either answer is enough, so wait for the lower one.
	step.Applied = r.majority
	if r.answered && (r.majority == 0 || raftIndex < r.majority) {
		step.Applied = raftIndex
	}

	switch {
	case !r.asked:
		step.Until = r.askAt
	case r.waitsForFloor():
		step.Until = now.Mono + floorPollInterval
	}
	return step
}

// count counts a finished read, unless it has tested leadership.
func (q *Reads) count(r *Read, byMajority bool) {
	if !q.log.enabled || r.testsLeadership {
		return
	}

	if byMajority {
		q.quorumReads += 1 + r.others
	} else {
		q.leaderReads += 1 + r.others
	}
}

// votersThatCanAnswer returns the number of voters that can answer a question, including this member.
func (q *Reads) votersThatCanAnswer() int {
	able := 1
	for _, id := range q.log.voters {
		if p := q.peers.get(id); p != nil && p.features.QuorumReads && p.canSend() {
			able++
		}
	}
	return able
}

func (q *Reads) ask() {
	q.questions.ask(q.now)
	q.asLeader = leaderIndex{}
	q.log.publish()

	// A majority may answer without the leader, but not for long; see Begin.
	if q.arbiter != nil {
		q.arbiter.Expect(q.now)
	}
}

// question returns the question for the next row.
func (q *Reads) question() uint64 { return q.questions.last }

// questionSent records that a row carries the result of question. commit is the highest commit index that this
// member has announced or received.
func (q *Reads) questionSent(commit uint64) {
	if q.questions.lastSent {
		return
	}
	q.questions.lastSent = true

	// The first entry of the term follows everything that earlier leaders have committed.
	if q.log.isLeader() && q.log.isCurrent() {
		index := max(q.log.disk.First, commit, q.Floor())
		q.asLeader = leaderIndex{leader: q.cfg.Self, term: q.log.leads, index: index}
	}
}

func (q *Reads) deadline() time.Duration { return q.questions.deadline() }

func (q *Reads) advance() {
	if q.now >= q.deadline() {
		q.ask()
	}
}

// maybeAnswer sets Output.Read if a majority has answered an open question.
func (q *Reads) maybeAnswer() {
	if q.questions.last == q.questions.answered || len(q.log.voters) == 0 {
		return
	}

	answers := q.collectAnswers()
	majority := len(q.log.voters)/2 + 1
	if len(answers) < majority {
		return
	}

	// An answer also holds for all earlier questions. Find the newest one that has a majority.
	slices.SortFunc(answers, func(a, b voterAnswer) int { return cmp.Compare(b.question, a.question) })
	question := answers[majority-1].question
	if question <= q.questions.answered {
		return
	}

	answers = slices.DeleteFunc(answers, func(a voterAnswer) bool { return a.question < question })
	q.out.Read = ReadIndex{Question: question, Index: q.readIndex(answers, majority)}
	if q.questions.answer(q.now, question) {
		q.ask()
	}
}

// readIndex returns an index that covers every write that was acknowledged before a question, given the answers
// of at least a majority.
func (q *Reads) readIndex(answers []voterAnswer, majority int) uint64 {
	// The leader does not wait for the rest of its log. Its reads would end at the very moment of a commit, and a
	// client that went on to a follower would more often find that revision missing than in stock etcd.
	inLaterTerm := func(a voterAnswer) bool { return a.term > q.asLeader.term }
	if !slices.ContainsFunc(answers, inLaterTerm) {
		return q.asLeader.index
	}

	// Any majority includes a member that has stored each acknowledged write, so take the one whose
	// highest index is lowest. If three voters answer 7, 8 and 9, the read waits for 8. If entry 9 had
	// been acknowledged before the question, two of the answers would include it.
	slices.SortFunc(answers, func(a, b voterAnswer) int { return cmp.Compare(a.index, b.index) })
	return answers[majority-1].index
}

// collectAnswers returns the newest valid answer of each voter, including this member.
func (q *Reads) collectAnswers() []voterAnswer {
	q.answers = q.answers[:0]
	if q.log.isCurrent() && q.log.knowsVotersOf(&q.log.disk) {
		q.answers = append(q.answers, voterAnswer{question: q.questions.last, term: q.log.disk.Term, index: q.log.disk.Index})
	}

	for _, id := range q.log.voters {
		p := q.peers.get(id)
		if p == nil {
			continue
		}

		// A peer publishes no position until its log is current. Otherwise, if m1 and m2 had committed
		// entry 8 and m2 had then lost its disk, m2 and a lagging m3 would form a majority without it.
		s := q.log.sectionOf(p)
		if s.Disk.Term == 0 || !q.log.knowsVotersOf(&s.Disk) {
			continue
		}

		// Each incarnation numbers its questions afresh, so an answer to an earlier one may have the
		// right number although it predates the read.
		for _, read := range s.PeerReads {
			if read.Member == q.cfg.Self && read.Incarnation == q.cfg.Incarnation {
				q.answers = append(q.answers, voterAnswer{question: read.Seq, term: s.Disk.Term, index: s.Disk.Index})
			}
		}
	}
	return q.answers
}
