package engine

import (
	"bytes"
	"math"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/order/endpoint"
)

// A testReads is a SharedReads whose batches ask raft, or a majority if quorum is set.
type testReads struct {
	*SharedReads
	t         *testing.T
	rules     *Reads
	now       time.Duration
	applied   uint64
	quorum    bool
	questions uint64
}

func newTestReads(t *testing.T) *testReads {
	// The numbers of the requests wrap around.
	rules := &Reads{log: &positions{enabled: true}}
	return &testReads{SharedReads: NewSharedReads(math.MaxUint64 - 1), t: t, rules: rules, now: time.Second, applied: 10}
}

// testRules is the ReadRules of a testReads.
type testRules struct {
	*Reads
	q *testReads
}

func (r testRules) Begin(_ endpoint.Instant, testsLeadership bool) Read {
	if !r.q.quorum || testsLeadership {
		return Read{testsLeadership: testsLeadership}
	}
	r.q.questions++
	return Read{Question: r.q.questions, askAt: r.q.now + maxQuorumWait}
}

// read adds a read for each letter in names.
func (q *testReads) read(names string) {
	for name := range strings.SplitSeq(names, "") {
		q.add(SharedRead{Context: []byte(name), Deadline: q.now + time.Minute})
	}
}

func (q *testReads) add(r SharedRead) {
	q.t.Helper()
	gathers, ok := q.Add(q.now, r)
	if !ok {
		q.t.Fatal("the read was refused")
	}
	if gathers != 0 {
		q.Gathered(q.now, gathers)
	}
}

// step returns the request to raft, if one is due.
func (q *testReads) step() []byte {
	if !q.IsDue(q.now, q.applied) {
		return nil
	}
	now := endpoint.Instant{Mono: q.now}
	q.Begin(now, testRules{q.rules, q})
	return q.Step(now, testRules{q.rules, q}, q.applied)
}

// ask adds reads, and returns their request.
func (q *testReads) ask(names string) []byte {
	q.t.Helper()
	q.read(names)
	request := q.step()
	if request == nil {
		q.t.Fatalf("the reads %q make no request", names)
	}
	return request
}

func (q *testReads) answer(request []byte, index uint64) {
	q.Raft(q.now, raft.ReadState{Index: index, RequestCtx: request})
}

// wantFinished takes a step, which must finish exactly the named reads.
func (q *testReads) wantFinished(want string) {
	q.t.Helper()
	q.step()
	var got []byte
	for _, s := range q.Take() {
		got = append(got, s.RequestCtx...)
	}
	if string(got) != want {
		q.t.Errorf("the finished reads are %q, want %q", got, want)
	}
}

func TestSharedReadJoinsOnlyARequestThatHasNotBeenMade(t *testing.T) {
	q := newTestReads(t)
	first := q.ask("aab")
	second := q.ask("cd")

	q.answer(first, 10)
	q.wantFinished("aab")
	q.answer(first, 10)
	q.wantFinished("")

	q.answer(second, 11)
	q.wantFinished("")
	q.applied = 11
	q.wantFinished("cd")

	if q.Deadline() != never || q.Pending() != 0 || q.rules.leaderReads != 5 {
		t.Errorf("the deadline is %v, with %d pending and %d counted reads, want none, 0 and 5", q.Deadline(), q.Pending(), q.rules.leaderReads)
	}
}

func TestDistantSharedReadWaitsAnEighthOfARoundTripForItsRequest(t *testing.T) {
	const roundTrip = 80 * time.Millisecond
	q := newTestReads(t)
	request := q.ask("a")
	q.now += roundTrip
	q.answer(request, 10)
	q.wantFinished("a")

	q.ask("b")
	q.read("cd")
	if request := q.step(); request != nil || q.Deadline() != q.now+roundTrip/questionsAtOnce {
		t.Fatalf("the request is %x, and the deadline in %v, want none before an eighth of a round trip", request, q.Deadline()-q.now)
	}

	// The first request is lost.
	q.now = q.Deadline()
	q.answer(q.step(), 10)
	q.wantFinished("bcd")
}

func TestRepeatedRequestAnswersNoLaterRead(t *testing.T) {
	q := newTestReads(t)
	first := q.ask("a")
	q.now += readRetryInterval
	if again := q.step(); !bytes.Equal(again, first) {
		t.Errorf("after %v the request is %x, want %x again", readRetryInterval, again, first)
	}
	q.LeaderChanged()
	if again := q.step(); !bytes.Equal(again, first) {
		t.Errorf("for a new leader the request is %x, want %x again", again, first)
	}

	// A repetition is due together with another read.
	q.now += readRetryInterval
	second := q.ask("b")
	q.answer(first, 10)
	q.wantFinished("a")
	q.answer(second, 10)
	q.wantFinished("b")

	q.LeaderChanged()
	if request := q.step(); request != nil {
		t.Errorf("the request %x is repeated without a read", request)
	}
}

func TestSharedReadIgnoresTheAnswerToARequestThatItHasNotMade(t *testing.T) {
	q := newTestReads(t)
	request := q.ask("a")
	for _, other := range []byte{request[7] - 1, request[7] + 1, request[7] - 2} {
		q.answer(append(request[:7:7], other), 10)
	}
	q.answer(request[:7], 10)
	q.wantFinished("")
}

func TestSharedReadKeepsItsDeadline(t *testing.T) {
	q := newTestReads(t)
	q.read("a")
	q.add(SharedRead{Context: []byte("b"), Deadline: q.now + time.Millisecond})
	q.add(SharedRead{Context: []byte("x"), Deadline: q.now + 2*time.Millisecond})
	request := q.ask("c")

	q.now += time.Millisecond
	q.wantFinished("")
	q.now += time.Millisecond
	q.answer(request, 10)
	q.wantFinished("ac")

	q.ask("d")
	q.now += time.Minute
	if request := q.step(); request != nil || q.Pending() != 0 || q.Deadline() != never {
		t.Errorf("an abandoned read leaves the request %x, %d pending reads and the deadline %v", request, q.Pending(), q.Deadline())
	}
}

func TestOpenBatchesAreLimitedWithoutDelayingTheOlderOnes(t *testing.T) {
	q := newTestReads(t)
	first := q.ask("a")
	var earlier, last []byte
	for range 2 * maxOpenBatches {
		earlier, last = last, q.ask("b")
	}
	if len(q.open) != maxOpenBatches {
		t.Errorf("%d batches are open, want %d", len(q.open), maxOpenBatches)
	}

	q.answer(first, 10)
	q.wantFinished("a")
	q.answer(earlier, 10)
	q.wantFinished(strings.Repeat("b", maxOpenBatches-2))
	q.answer(last, 10)
	q.wantFinished(strings.Repeat("b", maxOpenBatches+2))
}

func TestWaitForALeaderIsNoRoundTrip(t *testing.T) {
	q := newTestReads(t)
	request := q.ask("a")
	q.now += 100 * time.Millisecond
	q.LeaderChanged()
	q.answer(request, 10)
	q.wantFinished("a")

	q.ask("b")
	q.ask("c")
}

func TestSharedReadKeepsItsFloor(t *testing.T) {
	q := newTestReads(t)
	q.rules.log.sentTerm = 3
	q.rules.log.floor = floor{term: 3, index: 11}
	q.ask("a")
	q.rules.log.floor.index = 12
	q.answer(q.ask("b"), 10)
	q.wantFinished("")
	q.applied = 11
	q.wantFinished("a")

	// A later leader may have truncated the entry.
	q.rules.log.sentTerm = 4
	q.now += floorPollInterval
	q.answer(q.step(), 11)
	q.wantFinished("b")
}

func TestSharedTestOfLeadershipTakesNoAnswerOfAMajority(t *testing.T) {
	q := newTestReads(t)
	q.quorum = true
	q.add(SharedRead{Context: []byte("a"), Deadline: never, TestsLeadership: true})
	request := q.ask("b")

	for _, name := range []string{"c", "d"} {
		q.read(name)
		if request := q.step(); request != nil {
			t.Errorf("a quorum read makes the request %x", request)
		}
	}
	q.Majority(q.now, ReadIndex{Question: 1, Index: 10})
	q.wantFinished("c")
	q.answer(request, 10)
	q.wantFinished("ab")

	// The majority does not answer the last question.
	q.now += maxQuorumWait
	q.answer(q.step(), 10)
	q.wantFinished("d")
}

func TestSharedReadsAreLimitedUntilTheyAreTakenOrAbandoned(t *testing.T) {
	q := newTestReads(t)
	isFull := func() bool {
		_, ok := q.Add(q.now, SharedRead{Deadline: q.now + time.Minute})
		return !ok
	}

	q.read(strings.Repeat("a", MaxSharedReads))
	done := false
	q.add(SharedRead{Deadline: never, Done: func() { done = true }})
	q.answer(q.step(), 10)
	q.step()
	if !isFull() || !done {
		t.Errorf("a further read was accepted, or the member's own is not done: %v", done)
	}
	q.Take()

	q.ask(strings.Repeat("a", MaxSharedReads))
	q.now += time.Minute
	if isFull() {
		t.Error("abandoned reads still count")
	}
}
