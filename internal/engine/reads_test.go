package engine

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/election"
	"github.com/raftdv/dv/internal/wire"
)

// newFollower is a follower among three whose log is up to index 10 of term 5, and whose configuration is as of there.
func newFollower(t *testing.T) *testEngine {
	p := newTestEngine(t, 1, func(cfg *Config) {
		cfg.Incarnation, cfg.RaftTimeout, cfg.QuorumReads, cfg.EarlyCommit = 7, time.Second, true, true
	}, 2, 3)
	for _, id := range []fabric.MemberID{2, 3} {
		p.Met(p.now(), id, 1, Features{Rows: true, QuorumReads: true, EarlyCommit: true})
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

// receiveEarlyRow gives p a row of a peer.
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
	r := p.BeginRead(p.now(), false)
	if r.Question != want {
		p.t.Errorf("a read waits for question %d, want %d", r.Question, want)
	}
	return r
}

// TestQuorumReadUsesQuestionAskedAfterItBegan: a read waits for a question that nobody can have answered before it began.
func TestQuorumReadUsesQuestionAskedAfterItBegan(t *testing.T) {
	p := newFollower(t)
	disk := wire.DiskLog{Term: 5, First: 2, Index: 12}
	p.read(1)
	p.read(1)
	if rows, to := p.published(); len(rows) != 1 || len(to[udp]) != 2 {
		t.Fatalf("%d rows for a question, to %v", len(rows), to)
	}
	if r := p.receiveEarlyRow(2, 1, wire.EarlyCommitSection{Disk: disk, PeerReads: []wire.ReadRequest{{Member: 1, Incarnation: 6, Seq: 9}, {Member: 3, Incarnation: 7, Seq: 9}}}); r.Question != 0 {
		t.Errorf("%+v is of another process", r)
	}
	p.at += 80 * ms
	if r := p.receiveEarlyRow(2, 2, wire.EarlyCommitSection{Disk: disk, PeerReads: []wire.ReadRequest{{Member: 1, Incarnation: 7, Seq: 1}}}); r != (ReadIndex{1, 12}) {
		t.Errorf("a majority says %+v", r)
	}
	// From now on a round trip is known, and questions keep a distance.
	p.read(2)
	p.published()
	p.read(3)
	p.read(3)
	if _, to := p.published(); len(to) != 0 {
		t.Error("a question follows another one at once")
	}
	p.pass(10 * ms)
	if _, to := p.published(); len(to[udp]) != 2 {
		t.Error("the next question is not asked")
	}
	// The answer to a later question is one to those before. Of the majority with the lowest indexes the greatest counts.
	disk.Index = 30
	p.receiveEarlyRow(3, 1, wire.EarlyCommitSection{Disk: disk, PeerReads: []wire.ReadRequest{{Member: 1, Incarnation: 7, Seq: 2}}})
	disk.Index = 20
	if r := p.receiveEarlyRow(2, 3, wire.EarlyCommitSection{Disk: disk, PeerReads: []wire.ReadRequest{{Member: 1, Incarnation: 7, Seq: 3}}}); r != (ReadIndex{3, 20}) {
		t.Errorf("a majority says %+v", r)
	}
}

// TestQuorumReadIgnoresUnsafeAnswers: who has a change of members on disk that the asker does not know may have left it behind.
func TestQuorumReadIgnoresUnsafeAnswers(t *testing.T) {
	good := wire.DiskLog{Term: 5, First: 2, Index: 12, LastConfChange: 10}
	for name, c := range map[string]struct {
		disk   wire.DiskLog
		before func(p *testEngine)
		want   uint64
	}{
		"good":                       {disk: good, want: 12},
		"a change that is not known": {disk: wire.DiskLog{Term: 5, First: 2, Index: 12, LastConfChange: 11}},
		"no log to speak of":         {},
		"a joint configuration": {disk: good, before: func(p *testEngine) {
			p.Configured(p.now(), election.Members{Voters: []fabric.MemberID{1, 2, 3}, Outgoing: []fabric.MemberID{1, 2, 4}, Applied: 11})
		}},
		"a later term, of which the asker has nothing": {disk: good, before: func(p *testEngine) {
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
			if r := p.receiveEarlyRow(2, 1, wire.EarlyCommitSection{Disk: c.disk, PeerReads: []wire.ReadRequest{{Member: 1, Incarnation: 7, Seq: 1}}}); r.Index != c.want {
				t.Errorf("a majority says %+v, want index %d", r, c.want)
			}
		})
	}
}

// TestQuestionIsAnsweredImmediately: a question is answered at once, in the row to all, for as long as it may matter.
func TestQuestionIsAnsweredImmediately(t *testing.T) {
	p := newFollower(t)
	p.receiveEarlyRow(3, 1, wire.EarlyCommitSection{ClientWaiting: true, ReadSeq: 4})
	rows, to := p.published()
	var s wire.EarlyCommitSection
	if len(rows) != 1 || len(to[udp]) != 1 || to[udp][0] != 3 {
		t.Fatalf("%d rows answer a question, to %v", len(rows), to)
	}
	if ok, err := s.Parse(rows[0].Sections); !ok || err != nil || s.Disk.Index != 10 || len(s.PeerReads) != 1 || s.PeerReads[0] != (wire.ReadRequest{Member: 3, Incarnation: 1, Seq: 4}) {
		t.Errorf("the answer is %+v, %v", s, err)
	}
	p.pass(waitingPeriod)
	p.send(message(raftpb.MsgAppResp, 1, 2, 11))
	rows, _ = p.published()
	if ok, _ := s.Parse(rows[0].Sections); ok {
		t.Error("nobody waits any more, and the row is as long as before")
	}
}

// TestReadCompletesWithFirstAppliedIndex: a majority is asked, then raft as well, and the first answer whose index is applied counts.
func TestReadCompletesWithFirstAppliedIndex(t *testing.T) {
	p := newFollower(t)
	r := p.read(1)
	s := p.ReadStep(p.now(), &r, 10)
	if s.Done || s.AskRaft || s.Until != p.at+minQuorumWait {
		t.Fatalf("begins with %+v", s)
	}
	p.at = s.Until
	if s = p.ReadStep(p.now(), &r, 10); !s.AskRaft {
		t.Errorf("raft is not asked: %+v", s)
	}
	if s = p.ReadStep(p.now(), &r, 10); s.AskRaft || s.Applied != 0 {
		t.Errorf("and then %+v", s)
	}
	r.Majority(13)
	r.Majority(15)
	if s = p.ReadStep(p.now(), &r, 10); s.Applied != 13 {
		t.Errorf("waits for %+v", s)
	}
	r.Raft(12)
	if s = p.ReadStep(p.now(), &r, 11); s.Done || s.Applied != 12 {
		t.Errorf("waits for %+v", s)
	}
	if s = p.ReadStep(p.now(), &r, 12); !s.Done {
		t.Errorf("is not done: %+v", s)
	}
}

// TestReadFallsBackToRaft: leaders, members without others to ask, and those that do not take part.
func TestReadFallsBackToRaft(t *testing.T) {
	for name, begin := range map[string]func(p *testEngine) Read{
		"a leader": func(p *testEngine) Read { return p.BeginRead(p.now(), true) },
		"a member that reaches nobody": func(p *testEngine) Read {
			for _, id := range []fabric.MemberID{2, 3} {
				p.Link(p.now(), id, udp, false)
				p.Link(p.now(), id, stream, false)
			}
			return p.BeginRead(p.now(), false)
		},
		"a member that does not hear its leader": func(p *testEngine) Read {
			p.at += p.cfg.RaftTimeout/4 + 1
			return p.BeginRead(p.now(), false)
		},
		"a member that has a vote in a later term": func(p *testEngine) Read {
			vote := message(raftpb.MsgVoteResp, 1, 3, 0)
			vote.Term = new(uint64(6))
			p.send(vote)
			return p.BeginRead(p.now(), false)
		},
		"a learner": func(p *testEngine) Read {
			p.Configured(p.now(), election.Members{Voters: []fabric.MemberID{2, 3}, Learners: []fabric.MemberID{1}, Applied: 10})
			return p.BeginRead(p.now(), false)
		},
		"a member that takes no part": func(p *testEngine) Read {
			p.Engine = newTestEngine(t, 1, nil, 2, 3).Engine
			return p.BeginRead(p.now(), false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := newFollower(t)
			r := begin(p)
			if s := p.ReadStep(p.now(), &r, 10); r.Question != 0 || !s.AskRaft {
				t.Errorf("question %d, then %+v", r.Question, s)
			}
			if r.Raft(0); !p.ReadStep(p.now(), &r, 10).Done {
				t.Error("raft has answered, and it is not done")
			}
		})
	}
}

// TestAckIsSentToWaitingFollowerOnlyInLargeClusters: of five a majority needs a third accept. Who waits for it gets it at once.
func TestAckIsSentToWaitingFollowerOnlyInLargeClusters(t *testing.T) {
	for name, voters := range map[string][]fabric.MemberID{"three": {1, 2, 3}, "five": {1, 2, 3, 4, 5}} {
		t.Run(name, func(t *testing.T) {
			p := newFollower(t)
			p.Configured(p.now(), election.Members{Voters: voters, Applied: 10})
			p.receiveEarlyRow(3, 1, wire.EarlyCommitSection{ClientWaiting: true})
			p.published()
			p.send(message(raftpb.MsgAppResp, 1, 2, 11))
			if _, to := p.published(); slices.Contains(to[udp], 3) != (len(voters) > 3) {
				t.Errorf("an accept is sent to %v", to[udp])
			}
		})
	}
}

// TestLateAnswerDoesNotInflateRoundTripEstimate: an answer that waited for a link, or for a process that stood still, says nothing of round trips.
func TestLateAnswerDoesNotInflateRoundTripEstimate(t *testing.T) {
	for name, before := range map[string]int{"the first answer": 0, "after others": 3} {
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
				s := wire.EarlyCommitSection{Disk: wire.DiskLog{Term: 5, First: 2, Index: 10}, PeerReads: []wire.ReadRequest{{Member: 1, Incarnation: 7, Seq: question}}}
				if r := p.receiveEarlyRow(2, question, s); r.Question != question {
					t.Fatalf("question %d is answered with %+v", question, r)
				}
			}
			for range before {
				ask()
				answer(ms)
			}
			ask()
			answer(10 * time.Minute)
			// Two reads overlap, and the second one's question has to keep its distance.
			ask()
			p.published()
			ask()
			p.pass(maxQuorumWait / questionsAtOnce)
			if s := p.early(); s.ReadSeq != question {
				t.Errorf("a read waits for question %d, and %d was asked last", question, s.ReadSeq)
			}
		})
	}
}

// TestNextQuestionIsNotDelayedWhenNoneIsOpen: the distance is between questions that are under way. When none is, the next one does not wait.
func TestNextQuestionIsNotDelayedWhenNoneIsOpen(t *testing.T) {
	p := newFollower(t)
	answer := func(question uint64) {
		p.receiveEarlyRow(2, question, wire.EarlyCommitSection{Disk: wire.DiskLog{Term: 5, First: 2, Index: 10}, PeerReads: []wire.ReadRequest{{Member: 1, Incarnation: 7, Seq: question}}})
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
		t.Errorf("all questions are answered, and the next one is asked of %v", to[udp])
	}
}
