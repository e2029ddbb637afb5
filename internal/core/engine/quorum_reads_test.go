package engine

import (
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
)

// newFollower returns member 1 of three, which follows member 2 and has stored and applied the log
// up to index 10 of term 5.
func newFollower(t *testing.T) *testEngine {
	p := newTestEngine(t, 1, func(cfg *Config) {
		cfg.Incarnation, cfg.RaftTimeout, cfg.QuorumReads, cfg.EarlyCommit = 7, time.Second, true, true
	}, 2, 3)
	for _, id := range []fabric.MemberID{2, 3} {
		p.Handshake(p.now(), id, 1, Features{Rows: true, QuorumReads: true, EarlyCommit: true})
	}
	p.Configured(p.now(), election.Members{Voters: []fabric.MemberID{1, 2, 3}, Applied: 10})
	p.Stored(p.now(), nil, []*raftpb.Entry{{Term: new(uint64(5)), Index: new(uint64(10))}})
	heartbeat := message(raftpb.MsgHeartbeat, 2, 1, 0)
	heartbeat.Term = new(uint64(5))
	p.Receive(p.now(), 2, heartbeat)
	p.send(message(raftpb.MsgAppResp, 1, 2, 10))
	p.published()
	return p
}

// receiveEarlyRow delivers a peer's early commit section s and returns the resulting quorum read
// answer, if any.
func (p *testEngine) receiveEarlyRow(from fabric.MemberID, version uint64, s wire.EarlyCommitSection) ReadIndex {
	p.t.Helper()
	row := fabric.Row{Owner: from, Incarnation: 1, Version: version}
	row.Sections = s.AppendSection(wire.NewRowWriter(from).AppendSection(nil))
	if _, err := p.Row(p.now(), &row, udp, nil); err != nil {
		p.t.Fatal(err)
	}
	return p.Take().Read
}

func (p *testEngine) read(want uint64) Read {
	p.t.Helper()
	r := p.Reads.Begin(p.now(), false)
	if r.Question != want {
		p.t.Errorf("the read waits for question %d, want %d", r.Question, want)
	}
	return r
}

// A read must wait for a quorum request that no peer can have answered before the read began.
func TestQuorumReadUsesOnlyRequestsSentAfterItBegan(t *testing.T) {
	p := newFollower(t)
	disk := wire.DiskLog{Term: 5, First: 2, Index: 12}
	p.read(1)
	p.read(1)
	if rows, to := p.published(); len(rows) != 1 || len(to[udp]) != 2 {
		t.Fatalf("published %d rows to %v, want one row to both peers", len(rows), to)
	}
	if r := p.receiveEarlyRow(2, 1, wire.EarlyCommitSection{
		Disk:      disk,
		PeerReads: []wire.ReadRequest{{Member: 1, Incarnation: 6, Seq: 9}, {Member: 3, Incarnation: 7, Seq: 9}},
	}); r.Question != 0 {
		t.Errorf("got %+v from answers for another member or incarnation", r)
	}
	p.at += 80 * ms
	if r := p.receiveEarlyRow(2, 2, wire.EarlyCommitSection{
		Disk:      disk,
		PeerReads: []wire.ReadRequest{{Member: 1, Incarnation: 7, Seq: 1}},
	}); r != (ReadIndex{1, 12}) {
		t.Errorf("quorum answer = %+v, want question 1 and index 12", r)
	}
	// The round-trip time is now known, so quorum requests are rate-limited.
	p.read(2)
	p.Reads.Ask(p.now(), 2)
	p.published()
	p.read(3)
	p.read(3)
	if _, to := p.published(); len(to) != 0 {
		t.Error("a quorum read request was sent immediately after the previous one")
	}
	p.pass(10 * ms)
	if _, to := p.published(); len(to[udp]) != 2 {
		t.Error("the next quorum read request was not sent after the pacing interval")
	}
	// An answer to a later quorum request also answers the earlier ones. Of all majorities, the one
	// with the lowest log indexes is chosen, and the result is its highest index.
	disk.Index = 30
	p.receiveEarlyRow(3, 1, wire.EarlyCommitSection{Disk: disk, PeerReads: []wire.ReadRequest{{Member: 1, Incarnation: 7, Seq: 2}}})
	disk.Index = 20
	if r := p.receiveEarlyRow(2, 3, wire.EarlyCommitSection{
		Disk:      disk,
		PeerReads: []wire.ReadRequest{{Member: 1, Incarnation: 7, Seq: 3}},
	}); r != (ReadIndex{3, 20}) {
		t.Errorf("quorum answer = %+v, want question 3 and index 20", r)
	}
}

// An answer must not count if the reader may be using an outdated configuration, or if the
// answering member's log is not current.
func TestQuorumReadIgnoresUnsafeAnswers(t *testing.T) {
	good := wire.DiskLog{Term: 5, First: 2, Index: 12, LastConfChange: 10}
	for name, c := range map[string]struct {
		disk   wire.DiskLog
		before func(p *testEngine)
		want   uint64
	}{
		"good": {disk: good, want: 12},
		"configuration change unknown to the reader": {disk: wire.DiskLog{Term: 5, First: 2, Index: 12, LastConfChange: 11}},
		"peer publishes no log position":             {},
		"a joint configuration": {disk: good, before: func(p *testEngine) {
			p.Configured(p.now(), election.Members{Voters: []fabric.MemberID{1, 2, 3}, Outgoing: []fabric.MemberID{1, 2, 4}, Applied: 11})
		}},
		"reader has no entry of its current term": {disk: good, before: func(p *testEngine) {
			vote := message(raftpb.MsgVoteResp, 1, 3, 0)
			vote.Term = new(uint64(6))
			p.send(vote)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			p := newFollower(t)
			p.read(1)
			p.published()
			if c.before != nil {
				c.before(p)
			}
			if r := p.receiveEarlyRow(2, 1, wire.EarlyCommitSection{
				Disk:      c.disk,
				PeerReads: []wire.ReadRequest{{Member: 1, Incarnation: 7, Seq: 1}},
			}); r.Index != c.want {
				t.Errorf("quorum answer = %+v, want index %d", r, c.want)
			}
		})
	}
}

// A peer's quorum read request must be answered at once, and the answer must no longer be published
// once the peer has stopped waiting.
func TestQuorumReadRequestIsAnsweredImmediately(t *testing.T) {
	p := newFollower(t)
	p.receiveEarlyRow(3, 1, wire.EarlyCommitSection{ClientWaiting: true, ReadSeq: 4})
	rows, to := p.published()
	var s wire.EarlyCommitSection
	if len(rows) != 1 || len(to[udp]) != 1 || to[udp][0] != 3 {
		t.Fatalf("published %d rows to %v, want one row to member 3", len(rows), to)
	}
	if ok, err := s.Parse(rows[0].Sections); !ok || err != nil {
		t.Fatalf("Parse() = %v, %v, want true, nil", ok, err)
	}
	if s.Disk.Index != 10 {
		t.Errorf("Disk.Index = %v, want 10", s.Disk.Index)
	}
	want := []wire.ReadRequest{{Member: 3, Incarnation: 1, Seq: 4}}
	if diff := cmp.Diff(want, s.PeerReads); diff != "" {
		t.Errorf("PeerReads differ (-want +got):\n%s", diff)
	}

	p.pass(waitingPeriod)
	p.send(message(raftpb.MsgAppResp, 1, 2, 11))
	rows, _ = p.published()
	if ok, _ := s.Parse(rows[0].Sections); ok {
		t.Error("the row still has an early commit section although no client is waiting")
	}
}

// A read asks a majority first and raft later, and completes when the index of either answer is
// applied.
func TestReadCompletesOnceQuorumIndexOrRaftReadIndexIsApplied(t *testing.T) {
	p := newFollower(t)
	r := p.read(1)
	s := p.Reads.Step(p.now(), &r, 10)
	if s.Done || s.AskRaft || s.Until != p.at+minQuorumWait {
		t.Fatalf("first step = %+v, want to wait for minQuorumWait", s)
	}
	p.at = s.Until
	if s = p.Reads.Step(p.now(), &r, 10); !s.AskRaft {
		t.Errorf("step after minQuorumWait = %+v, want AskRaft", s)
	}
	if s = p.Reads.Step(p.now(), &r, 10); s.AskRaft || s.Applied != 0 {
		t.Errorf("step after asking raft = %+v, want no action", s)
	}
	r.Majority(13)
	r.Majority(15)
	if s = p.Reads.Step(p.now(), &r, 10); s.Applied != 13 {
		t.Errorf("step = %+v, want Applied 13", s)
	}
	r.Raft(12)
	if s = p.Reads.Step(p.now(), &r, 11); s.Done || s.Applied != 12 {
		t.Errorf("step = %+v, want Applied 12", s)
	}
	if s = p.Reads.Step(p.now(), &r, 12); !s.Done {
		t.Errorf("step = %+v, want Done", s)
	}
}

func TestReadFallsBackToRaft(t *testing.T) {
	for name, begin := range map[string]func(p *testEngine) Read{
		"leader": func(p *testEngine) Read { return p.Reads.Begin(p.now(), true) },
		"no peer is reachable": func(p *testEngine) Read {
			for _, id := range []fabric.MemberID{2, 3} {
				p.Link(p.now(), id, udp, false)
				p.Link(p.now(), id, stream, false)
			}
			return p.Reads.Begin(p.now(), false)
		},
		"the leader is silent": func(p *testEngine) Read {
			p.at += p.cfg.RaftTimeout/4 + 1
			return p.Reads.Begin(p.now(), false)
		},
		"voted in a later term": func(p *testEngine) Read {
			vote := message(raftpb.MsgVoteResp, 1, 3, 0)
			vote.Term = new(uint64(6))
			p.send(vote)
			return p.Reads.Begin(p.now(), false)
		},
		"learner": func(p *testEngine) Read {
			p.Configured(p.now(), election.Members{Voters: []fabric.MemberID{2, 3}, Learners: []fabric.MemberID{1}, Applied: 10})
			return p.Reads.Begin(p.now(), false)
		},
		"quorum reads disabled": func(p *testEngine) Read {
			p.Engine = newTestEngine(t, 1, nil, 2, 3).Engine
			return p.Reads.Begin(p.now(), false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := newFollower(t)
			r := begin(p)
			if s := p.Reads.Step(p.now(), &r, 10); r.Question != 0 || !s.AskRaft {
				t.Errorf("question = %d and step = %+v, want 0 and AskRaft", r.Question, s)
			}
			if r.Raft(0); !p.Reads.Step(p.now(), &r, 10).Done {
				t.Error("the read is not done after raft has answered")
			}
		})
	}
}

// With five voters a follower needs a third member's ack to commit early, so acks must go to
// waiting followers at once.
func TestFollowersSendAcksToEachOtherOnlyWithMoreThanThreeVoters(t *testing.T) {
	for name, voters := range map[string][]fabric.MemberID{"three": {1, 2, 3}, "five": {1, 2, 3, 4, 5}} {
		t.Run(name, func(t *testing.T) {
			p := newFollower(t)
			p.Configured(p.now(), election.Members{Voters: voters, Applied: 10})
			p.receiveEarlyRow(3, 1, wire.EarlyCommitSection{ClientWaiting: true})
			p.published()
			p.send(message(raftpb.MsgAppResp, 1, 2, 11))
			if _, to := p.published(); slices.Contains(to[udp], 3) != (len(voters) > 3) {
				t.Errorf("the ack was sent to %v, want member 3 included only with five voters", to[udp])
			}
		})
	}
}

// An answer that was delayed by a link outage or a stalled process must not distort the round-trip
// estimate.
func TestLateAnswerDoesNotInflateRoundTripEstimate(t *testing.T) {
	for name, before := range map[string]int{"first answer is late": 0, "fourth answer is late": 3} {
		t.Run(name, func(t *testing.T) {
			p, question := newFollower(t), uint64(0)
			ask := func() {
				heartbeat := message(raftpb.MsgHeartbeat, 2, 1, 0)
				heartbeat.Term = new(uint64(5))
				p.Receive(p.now(), 2, heartbeat)
				question++
				p.read(question)
			}
			answer := func(after time.Duration) {
				p.published()
				p.at += after
				s := wire.EarlyCommitSection{
					Disk:      wire.DiskLog{Term: 5, First: 2, Index: 10},
					PeerReads: []wire.ReadRequest{{Member: 1, Incarnation: 7, Seq: question}},
				}
				if r := p.receiveEarlyRow(2, question, s); r.Question != question {
					t.Fatalf("quorum read request %d was answered with %+v", question, r)
				}
			}
			for range before {
				ask()
				answer(ms)
			}
			ask()
			answer(10 * time.Minute)
			// Two reads overlap, so the second quorum request is delayed by the rate limit.
			ask()
			p.published()
			ask()
			p.pass(maxQuorumWait / questionsAtOnce)
			if s := p.early(); s.ReadSeq != question {
				t.Errorf("a read waits for quorum read request %d, but the last published request is %d", question, s.ReadSeq)
			}
		})
	}
}

// The rate limit on quorum requests applies only while one is in flight. When all are answered, the
// next one must be sent at once.
func TestQuorumReadRequestIsNotDelayedWhenNoneIsInFlight(t *testing.T) {
	p := newFollower(t)
	answer := func(question uint64) {
		p.receiveEarlyRow(2, question, wire.EarlyCommitSection{
			Disk:      wire.DiskLog{Term: 5, First: 2, Index: 10},
			PeerReads: []wire.ReadRequest{{Member: 1, Incarnation: 7, Seq: question}},
		})
	}
	p.read(1)
	p.published()
	p.at += 200 * ms
	answer(1)
	p.read(2)
	p.published()
	p.read(3)
	p.at += ms
	answer(2)
	if _, to := p.published(); len(to[udp]) != 2 {
		t.Errorf("the next question was sent to %v, want both peers", to[udp])
	}
}

func TestStrictMemberReadsThroughTheLeaderAndAnswersItsPeers(t *testing.T) {
	p := newFollower(t)
	p.cfg.Strict = true

	r := p.read(0)
	if step := p.Reads.Step(p.now(), &r, 10); step.Done || !step.AskRaft {
		t.Errorf("the first step is %+v, want to ask raft", step)
	}

	p.receiveEarlyRow(3, 1, wire.EarlyCommitSection{ClientWaiting: true, ReadSeq: 1})
	p.published()
	if answers := p.positions.own.PeerReads; len(answers) != 1 {
		t.Errorf("the row has the answers %v, want one", answers)
	}
}

// answerQuestion delivers member 2's answer to a question, and returns the result.
func (p *testEngine) answerQuestion(question uint64) ReadIndex {
	p.t.Helper()
	return p.receiveEarlyRow(2, question, wire.EarlyCommitSection{
		Disk:      wire.DiskLog{Term: 5, First: 2, Index: 10},
		PeerReads: []wire.ReadRequest{{Member: 1, Incarnation: 7, Seq: question}},
	})
}

// expectAsked publishes the pending rows, and checks the question in the last one. With 0, none must be pending.
func (p *testEngine) expectAsked(want uint64) {
	p.t.Helper()
	var s wire.EarlyCommitSection
	rows, _ := p.published()
	for _, row := range rows {
		if _, err := s.Parse(row.Sections); err != nil {
			p.t.Fatal(err)
		}
	}

	if s.ReadSeq != want {
		p.t.Errorf("published question %d, want %d", s.ReadSeq, want)
	}
}

func TestReadsAtBusyMemberShareTheNextQuestion(t *testing.T) {
	for name, end := range map[string]func(p *testEngine){
		"the caller asks":               func(p *testEngine) { p.Reads.Ask(p.now(), 2) },
		"the caller is late":            func(p *testEngine) { p.pass(maxGatherTime) },
		"the last question is answered": func(p *testEngine) { p.answerQuestion(1) },
	} {
		t.Run(name, func(t *testing.T) {
			p := newFollower(t)
			p.read(1)
			p.expectAsked(1)

			for i := range 10 {
				if r := p.read(2); r.Gathers != (i == 0) {
					t.Errorf("read %d: Gathers = %t, want it only for the first", i, r.Gathers)
				}
				p.expectAsked(0)
			}
			end(p)
			p.expectAsked(2)

			// The question has been sent. It is not asked again, and no later read may share it.
			p.read(3)
			p.Reads.Ask(p.now(), 2)
			p.expectAsked(0)
		})
	}
}

func TestMemberGathersReadsOnlyWhileTheyShareQuestions(t *testing.T) {
	p := newFollower(t)
	for i, round := range []struct {
		reads   int
		gathers bool
	}{{1, false}, {1, false}, {2, false}, {2, true}, {1, true}, {1, false}} {
		question := uint64(i + 1)
		r := p.read(question)
		if r.Gathers != round.gathers {
			t.Errorf("question %d: Gathers = %t, want %t", question, r.Gathers, round.gathers)
		}
		for range round.reads - 1 {
			p.read(question)
		}

		if r.Gathers {
			p.Reads.Ask(p.now(), question)
		}
		p.expectAsked(question)
		p.answerQuestion(question)
	}
}
