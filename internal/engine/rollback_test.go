package engine

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/election"
	"github.com/raftdv/dv/internal/wire"
)

func TestRollbackIsDetectedFromLogPositions(t *testing.T) {
	for _, c := range []struct {
		name        string
		past, start wire.LogPosition
		want        bool
	}{
		{"nothing is known", wire.LogPosition{}, wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 5}, false},
		{"the same", wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 5}, wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 5}, false},
		{"an earlier term", wire.LogPosition{Term: 3, LastTerm: 2, LastIndex: 5}, wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 5}, true},
		{"fewer entries of the term", wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 5}, wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 4}, true},
		{"none of the term", wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 5}, wire.LogPosition{Term: 2, LastTerm: 1, LastIndex: 9}, true},
		{"a new leader has cut the log", wire.LogPosition{Term: 4, LastTerm: 3, LastIndex: 11}, wire.LogPosition{Term: 4, LastTerm: 3, LastIndex: 10}, false},
		{"the same, and it was not heard of", wire.LogPosition{Term: 3, LastTerm: 3, LastIndex: 11}, wire.LogPosition{Term: 4, LastTerm: 4, LastIndex: 10}, false},
	} {
		if got := isRollback(c.past, c.start); got != c.want {
			t.Errorf("%s: lost(%v, %v) = %v", c.name, c.past, c.start, got)
		}
	}
}

const electionTimeout = time.Second

// newRecoveringEngine starts member 3 of three or more, with the disk that is given. The others are there and say nothing yet.
func newRecoveringEngine(t *testing.T, start wire.LogPosition, peers ...fabric.MemberID) *testEngine {
	t.Helper()
	p := newTestEngine(t, 3, func(c *Config) {
		arbitrated(c)
		c.ElectionTimeout, c.Recover = electionTimeout, true
	})
	p.Position(start.Term, start.LastTerm, start.LastIndex)
	for _, id := range peers {
		p.meet(id)
		p.Met(p.now(), id, 1, Features{Rows: true, Elections: true, Rollback: true})
	}
	p.elect(append(peers, 3)...)
	p.Take()
	return p
}

// receiveRollbackRow has a peer's row arrive, with nothing but what it remembers.
func (p *testEngine) receiveRollbackRow(id fabric.MemberID, version uint64, s wire.RollbackSection) {
	p.t.Helper()
	sections := s.AppendSection(wire.NewRowWriter(id).AppendSection(nil), 0)
	if _, err := p.Row(p.now(), &fabric.Row{Owner: id, Incarnation: 1, Version: version, Sections: sections}, udp, nil); err != nil {
		p.t.Fatal(err)
	}
}

// receiveAnswer has a peer say how far it is, and how far member 3 was.
func (p *testEngine) receiveAnswer(id fabric.MemberID, own, past wire.LogPosition) {
	p.t.Helper()
	r := peerHistory{past: past}
	r.checkStart(p.rollback.start, own.Term)
	p.receiveRollbackRow(id, 1, wire.RollbackSection{Position: own, Answers: []wire.RollbackAnswer{{Member: 3, Incarnation: 1, Previous: past, FenceTerm: r.termBound}}})
}

func newMessage(kind raftpb.MessageType, from, to, term uint64, change func(m *raftpb.Message)) *raftpb.Message {
	m := &raftpb.Message{Type: kind.Enum(), From: &from, To: &to, Term: &term}
	if change != nil {
		change(m)
	}
	return m
}

func accept(to, term, index uint64) *raftpb.Message {
	return newMessage(raftpb.MsgAppResp, 3, to, term, func(m *raftpb.Message) { m.Index = &index })
}

func vote(from, term, logTerm, index uint64) *raftpb.Message {
	return newMessage(raftpb.MsgVote, from, 3, term, func(m *raftpb.Message) { m.LogTerm, m.Index = &logTerm, &index })
}

// delivers reports whether raft gets a message.
func (p *testEngine) delivers(m *raftpb.Message) bool {
	return p.Receive(p.now(), fabric.MemberID(m.GetFrom()), m)
}

var (
	before = wire.LogPosition{Term: 5, LastTerm: 5, LastIndex: 139}
	after  = wire.LogPosition{Term: 5, LastTerm: 5, LastIndex: 38}
)

// TestStartingMemberWaitsForAnswersBeforeAckingOrVoting: a member promises nothing before the others have answered; then, if nothing is missing, it does what raft wants.
func TestStartingMemberWaitsForAnswersBeforeAckingOrVoting(t *testing.T) {
	p := newRecoveringEngine(t, before, 1, 2)
	rows, _ := p.published()
	var s wire.RollbackSection
	if ok, err := s.Parse(rows[0].Sections); !ok || err != nil || !s.Querying || s.Position != before {
		t.Errorf("its row says %+v, %v", s, err)
	}
	p.receiveAnswer(1, before, before)
	if p.send(accept(1, 5, 139)) != nil || p.delivers(vote(1, 6, 5, 139)) {
		t.Error("it makes promises while it asks member 2")
	}
	p.receiveAnswer(2, before, before)
	if p.send(accept(1, 5, 139)) == nil || !p.delivers(vote(1, 6, 5, 139)) {
		t.Error("it has heard all, and does not answer")
	}
	if out := p.Take(); len(out.Rollbacks) > 0 {
		t.Errorf("it had what it has: %+v", out.Rollbacks)
	}
}

// TestWaitForAnswersIsBounded: who is not there is not waited for, and who is silent for an election timeout. Who comes late gets no
// promise before it has answered.
func TestWaitForAnswersIsBounded(t *testing.T) {
	p := newRecoveringEngine(t, before, 1, 2)
	p.receiveAnswer(1, before, before)
	p.Absent(p.now(), 2)
	if p.send(accept(1, 5, 139)) == nil {
		t.Error("it waits for a member that is not there")
	}
	p.Met(p.now(), 2, 2, Features{Rows: true, Elections: true, Rollback: true})
	if p.delivers(vote(2, 6, 5, 139)) {
		t.Error("it votes for somebody who has not answered")
	}
	p.receiveAnswer(2, before, before)
	if !p.delivers(vote(2, 6, 5, 139)) {
		t.Error("member 2 has answered, and gets no vote")
	}

	p = newRecoveringEngine(t, before, 1, 2)
	p.receiveAnswer(1, before, before)
	if p.pass(electionTimeout - 2*ms); p.send(accept(1, 5, 139)) != nil {
		t.Error("it did not wait for member 2")
	}
	if p.pass(2 * ms); p.send(accept(1, 5, 139)) == nil {
		t.Error("it waits for longer than an election timeout")
	}
}

// TestRolledBackMemberRecoversUnderNewLeader: a member that has less than it had answers only leaders that were elected since, and is mended when it has an entry
// of such a leader.
func TestRolledBackMemberRecoversUnderNewLeader(t *testing.T) {
	p := newRecoveringEngine(t, after, 1, 2)
	p.receiveAnswer(1, before, before)
	p.receiveAnswer(2, before, wire.LogPosition{Term: 5, LastTerm: 5, LastIndex: 100})
	out := p.Take()
	if len(out.Rollbacks) != 1 || out.Rollbacks[0].Kind != RollbackDetected || out.Rollbacks[0].Previous != before || out.Rollbacks[0].Current != after {
		t.Fatalf("it says %+v", out.Rollbacks)
	}
	if p.send(accept(1, 5, 38)) != nil || p.send(newMessage(raftpb.MsgHeartbeatResp, 3, 1, 5, nil)) != nil {
		t.Error("it answers the leader that knew it better")
	}
	if why := p.Arbiter().State().Abstains; why != "disk went back" {
		t.Errorf("it abstains for %q", why)
	}
	if p.send(accept(2, 6, 38)) == nil {
		t.Error("it does not answer a new leader")
	}
	entry := &raftpb.Entry{Term: new(uint64(6)), Index: new(uint64(140))}
	p.Stored(p.now(), nil, []*raftpb.Entry{entry})
	if out := p.Take(); len(out.Rollbacks) != 1 || out.Rollbacks[0].Kind != RollbackRecovered {
		t.Errorf("it has an entry of a new leader, and says %+v", out.Rollbacks)
	}
	if !p.delivers(vote(1, 7, 6, 140)) {
		t.Error("it is mended, and does not vote")
	}
}

// TestRolledBackMemberDoesNotVoteTwiceInTerm: a term that a member spoke in counts, though it has all entries.
func TestRolledBackMemberDoesNotVoteTwiceInTerm(t *testing.T) {
	p := newRecoveringEngine(t, wire.LogPosition{Term: 5, LastTerm: 5, LastIndex: 139}, 1, 2)
	p.receiveAnswer(1, before, before)
	p.receiveAnswer(2, wire.LogPosition{Term: 6, LastTerm: 5, LastIndex: 139}, wire.LogPosition{Term: 6, LastTerm: 5, LastIndex: 139})
	if p.delivers(vote(1, 6, 5, 139)) {
		t.Error("it votes a second time in term 6")
	}
	if !p.delivers(vote(1, 7, 5, 139)) {
		t.Error("all others have answered, the candidate has all that they had, and it does not vote")
	}
}

// TestUnrecoveredMemberVotesOnlyAfterAllVotersAnswer: only if all have answered, and for whom has what they have. A pre-vote for a term below the bar is answered with that.
func TestUnrecoveredMemberVotesOnlyAfterAllVotersAnswer(t *testing.T) {
	p := newRecoveringEngine(t, after, 1, 2)
	p.receiveAnswer(1, before, before)
	p.pass(2 * electionTimeout)
	p.Take()
	if p.delivers(vote(1, 6, 5, 139)) {
		t.Error("it votes, and nobody knows what member 2 has")
	}
	if out := p.Take(); len(out.Rollbacks) != 1 || out.Rollbacks[0].Kind != RollbackWaiting || out.Rollbacks[0].Missing[0] != 2 {
		t.Errorf("it says %+v", out.Rollbacks)
	}
	p.receiveAnswer(2, before, before)
	if p.delivers(vote(2, 6, 5, 138)) {
		t.Error("it votes for somebody who lacks what member 1 has")
	}
	if !p.delivers(vote(2, 6, 5, 139)) {
		t.Error("it does not vote")
	}
	p.resent()
	pre := vote(2, 5, 5, 139)
	pre.Type = raftpb.MsgPreVote.Enum()
	if p.delivers(pre) {
		t.Error("it grants a pre-vote for a term in which it may have voted")
	}
	if f := p.resent(); len(f) != 1 || !f[0].M.GetReject() || f[0].M.GetTerm() != 5 {
		t.Errorf("the candidate is not told of the term: %+v", f)
	}
}

// TestVoteForEarlierIncarnationIsIgnored: a vote may be late, and meant for the process that still had the whole log. raft campaigns in that term
// again, and would lead without what it forgot. So a vote counts only if this member may ask for it.
func TestVoteForEarlierIncarnationIsIgnored(t *testing.T) {
	granted := func(term uint64) *raftpb.Message { return newMessage(raftpb.MsgVoteResp, 2, 3, term, nil) }
	campaigned := wire.LogPosition{Term: 6, LastTerm: 5, LastIndex: 139}
	p := newRecoveringEngine(t, after, 1, 2)
	if p.delivers(granted(6)) {
		t.Error("it counts a vote before it knows what it forgot")
	}
	p.receiveAnswer(1, after, before)
	p.receiveAnswer(2, campaigned, campaigned)
	p.pass(2 * electionTimeout)
	if p.delivers(granted(6)) {
		t.Error("it counts a vote in a term in which it has campaigned before")
	}
	if p.delivers(granted(7)) {
		t.Error("it counts a vote, and lacks what member 2 has")
	}
	if !p.delivers(newMessage(raftpb.MsgVoteResp, 2, 3, 7, func(m *raftpb.Message) { m.Reject = new(true) })) {
		t.Error("it does not hear that a vote is refused")
	}

	for name, c := range map[string]struct{ start, others wire.LogPosition }{"is whole": {before, before}, "has all that the others have": {after, after}} {
		p = newRecoveringEngine(t, c.start, 1, 2)
		p.receiveAnswer(1, c.others, before)
		p.receiveAnswer(2, c.others, before)
		if p.pass(2 * electionTimeout); !p.delivers(granted(6)) {
			t.Errorf("it %s, and counts no vote", name)
		}
	}
}

// TestRolledBackMemberDoesNotVoteWithoutConfiguration: who came back with nothing may not know yet who all are.
func TestRolledBackMemberDoesNotVoteWithoutConfiguration(t *testing.T) {
	p := newTestEngine(t, 3, func(c *Config) {
		arbitrated(c)
		c.ElectionTimeout, c.Recover = electionTimeout, true
	}, 1)
	p.Position(0, 0, 0)
	p.Met(p.now(), 1, 1, Features{Rows: true, Elections: true, Rollback: true})
	p.receiveAnswer(1, before, before)
	if p.pass(2 * electionTimeout); p.delivers(vote(1, 6, 5, 139)) {
		t.Error("it votes, and somebody else may know what it forgot")
	}
}

// TestSecondRestartDoesNotClearRollback: a second restart mends nobody, though it may have heard of the term meanwhile.
func TestSecondRestartDoesNotClearRollback(t *testing.T) {
	for _, c := range []struct {
		name  string
		first wire.RollbackSection // what the first process said last
		start wire.LogPosition
		want  uint64
	}{
		{"it had said so", wire.RollbackSection{Position: after, RolledBack: true, FenceTerm: 5, Previous: before, Start: after}, wire.LogPosition{Term: 6, LastTerm: 4, LastIndex: 38}, 6},
		{"it did not know", wire.RollbackSection{Position: after, Querying: true, Start: wire.LogPosition{Term: 4, LastTerm: 4, LastIndex: 38}}, wire.LogPosition{Term: 6, LastTerm: 4, LastIndex: 38}, 6},
		{"it was mended", wire.RollbackSection{Position: after, RolledBack: true, Previous: before, Start: after}, wire.LogPosition{Term: 6, LastTerm: 6, LastIndex: 38}, 0},
	} {
		p := newRecoveringEngine(t, wire.LogPosition{Term: 6, LastTerm: 5, LastIndex: 139}, 1, 2)
		for i, s := range []wire.RollbackSection{{Position: before}, c.first, {Position: c.start, Start: c.start, Querying: true}} {
			sections := s.AppendSection(wire.NewRowWriter(1).AppendSection(nil), 0)
			if _, err := p.Row(p.now(), &fabric.Row{Owner: 1, Incarnation: uint64(i + 1), Version: 1, Sections: sections}, udp, nil); err != nil {
				t.Fatal(err)
			}
		}
		if got := p.peer(1).history.termBound; got != c.want {
			t.Errorf("%s: the bar is %d, want %d", c.name, got, c.want)
		}
	}
}

// TestHeartbeatCommitIsLimitedToSharedLog: their commit index is lowered to what the log shares with the leader's.
func TestHeartbeatCommitIsLimitedToSharedLog(t *testing.T) {
	for _, c := range []struct {
		name         string
		start        wire.LogPosition
		accepts      uint64
		commit, want uint64
	}{
		{"an old copy", after, 0, 139, 38},
		{"a tail that was cut", wire.LogPosition{Term: 5, LastTerm: 4, LastIndex: 12}, 0, 10, 0},
		{"the same, and the leader knows how far it goes", wire.LogPosition{Term: 5, LastTerm: 4, LastIndex: 12}, 5, 10, 5},
		{"nothing is missing", before, 0, 139, 139},
		{"it has accepted more since", wire.LogPosition{Term: 5, LastTerm: 4, LastIndex: 12}, 20, 20, 20},
	} {
		p := newRecoveringEngine(t, c.start, 1, 2)
		if c.accepts != 0 {
			p.send(accept(1, 5, c.accepts))
		}
		beat := newMessage(raftpb.MsgHeartbeat, 1, 3, 5, func(m *raftpb.Message) { m.Commit = &c.commit })
		if !p.delivers(beat) || beat.GetCommit() != c.want {
			t.Errorf("%s: %d is said to be committed, want %d", c.name, beat.GetCommit(), c.want)
		}
	}
}

// TestLeaderHandsOverOnceToUpToDateVoter: a leader hands over once, to who has all that is committed and is no such member itself.
func TestLeaderHandsOverOnceToUpToDateVoter(t *testing.T) {
	p := newRecoveringEngine(t, before, 1, 2, 4)
	for _, id := range []fabric.MemberID{1, 2, 4} {
		p.receiveAnswer(id, before, before)
	}
	p.send(newMessage(raftpb.MsgApp, 3, 1, 6, func(m *raftpb.Message) { m.Commit = new(uint64(150)) }))
	p.Take()
	at := func(index uint64) wire.LogPosition { return wire.LogPosition{Term: 6, LastTerm: 6, LastIndex: index} }
	back := wire.RollbackSection{Position: after, RolledBack: true, FenceTerm: 6, Previous: before, Start: after}
	p.receiveRollbackRow(2, 2, wire.RollbackSection{Position: at(149)})
	p.receiveRollbackRow(4, 2, wire.RollbackSection{Position: at(155), Querying: true})
	p.receiveRollbackRow(1, 2, back)
	if out := p.Take(); len(out.Raft) != 0 || len(out.Rollbacks) != 1 || out.Rollbacks[0].Kind != RollbackDetected || out.Rollbacks[0].Member != 1 {
		t.Errorf("nobody is there to hand over to, and it says %+v, %+v", out.Rollbacks, out.Raft)
	}
	p.receiveRollbackRow(2, 3, wire.RollbackSection{Position: at(150)})
	p.receiveRollbackRow(1, 3, back)
	out := p.Take()
	if len(out.Raft) != 1 || out.Raft[0].GetType() != raftpb.MsgTransferLeader || out.Raft[0].GetFrom() != 2 {
		t.Errorf("it does not hand over: %+v, %+v", out.Rollbacks, out.Raft)
	}
	p.pass(cooldownTimeouts * electionTimeout / 2)
	p.receiveRollbackRow(1, 4, back)
	if out := p.Take(); len(out.Raft) != 0 {
		t.Errorf("it hands over again: %+v", out.Raft)
	}
	p.receiveRollbackRow(1, 5, wire.RollbackSection{Position: at(156)})
	if out := p.Take(); len(out.Rollbacks) != 1 || out.Rollbacks[0].Kind != RollbackRecovered {
		t.Errorf("member 1 is mended, and it says %+v", out.Rollbacks)
	}
}

// TestLeaderReportsMissingSuccessorOnce: nobody has what is committed, and the log is to say so once.
func TestLeaderReportsMissingSuccessorOnce(t *testing.T) {
	p := newRecoveringEngine(t, before, 1, 2)
	p.receiveAnswer(1, before, before)
	p.receiveAnswer(2, before, before)
	p.send(newMessage(raftpb.MsgApp, 3, 1, 6, func(m *raftpb.Message) { m.Commit = new(uint64(150)) }))
	p.Take()
	var events []RollbackEvent
	for v := range uint64(30) {
		p.receiveRollbackRow(1, 2+v, wire.RollbackSection{Position: after, RolledBack: true, FenceTerm: 6, Previous: before, Start: after})
		p.receiveRollbackRow(2, 2+v, wire.RollbackSection{Position: wire.LogPosition{Term: 6, LastTerm: 6, LastIndex: 141}})
		p.pass(100 * ms)
		events = append(events, p.Take().Rollbacks...)
	}
	if len(events) != 2 || events[1].Kind != RollbackNoSuccessor || events[1].Other != 2 || events[1].Lacks != 9 {
		t.Errorf("it says %+v", events)
	}
}

// TestRollbackIsDetectedFromStockLeaderHeartbeats: one that remembers nothing knows by its heartbeats how far a member was.
func TestRollbackIsDetectedFromStockLeaderHeartbeats(t *testing.T) {
	p := newRecoveringEngine(t, after, 1, 2)
	for _, id := range []fabric.MemberID{1, 2} {
		p.Met(p.now(), id, 0, Features{})
	}
	beat := func(term, commit uint64) *raftpb.Message {
		return newMessage(raftpb.MsgHeartbeat, 1, 3, term, func(m *raftpb.Message) { m.Commit = &commit })
	}
	p.delivers(beat(5, 139))
	p.delivers(beat(5, 139))
	out := p.Take()
	if len(out.Rollbacks) != 2 || out.Rollbacks[0].Previous.LastIndex != 139 || out.Rollbacks[1].Kind != RollbackNoHandover || out.Rollbacks[1].Other != 1 {
		t.Errorf("it says %+v", out.Rollbacks)
	}
	if p.send(accept(1, 5, 38)) != nil {
		t.Error("it answers the leader that knew it better")
	}
	next := beat(6, 0)
	next.From = new(uint64(2))
	if p.delivers(next); p.send(accept(2, 6, 38)) == nil {
		t.Error("it does not answer the next leader")
	}
}

// TestPeerPositionsSurviveRestart: what a member knows of others survives it.
func TestPeerPositionsSurviveRestart(t *testing.T) {
	p := newRecoveringEngine(t, before, 1, 2)
	p.receiveRollbackRow(1, 1, wire.RollbackSection{Position: before})
	saved := p.PeerPositions()
	p = newTestEngine(t, 3, func(c *Config) { c.ElectionTimeout, c.Recover = electionTimeout, true })
	p.Position(5, 5, 139)
	if err := p.RestorePeerPositions(saved); err != nil {
		t.Fatal(err)
	}
	p.meet(1)
	sections := (&wire.RollbackSection{Querying: true, Start: after, Position: after}).AppendSection(wire.NewRowWriter(1).AppendSection(nil), 0)
	if _, err := p.Row(p.now(), &fabric.Row{Owner: 1, Incarnation: 2, Version: 1, Sections: sections}, udp, nil); err != nil {
		t.Fatal(err)
	}
	rows, _ := p.published()
	var s wire.RollbackSection
	if _, err := s.Parse(rows[len(rows)-1].Sections); err != nil || len(s.Answers) != 1 || s.Answers[0].Previous != before || s.Answers[0].Incarnation != 2 {
		t.Errorf("member 1 is told %+v, %v", s.Answers, err)
	}
	for i := range saved {
		if p.RestorePeerPositions(append(append([]byte(nil), saved[:i]...), saved[i+1:]...)) == nil {
			t.Errorf("it takes what lacks byte %d", i)
		}
	}
}

// TestMessageBeforeFirstRowCausesNoFalseRollback: what a process says before its first row has come does not count for the one before it.
func TestMessageBeforeFirstRowCausesNoFalseRollback(t *testing.T) {
	for _, former := range []bool{false, true} {
		p := newRecoveringEngine(t, before, 1, 2)
		version := uint64(1)
		if former {
			p.receiveRollbackRow(1, version, wire.RollbackSection{Position: before, Start: before})
			p.Met(p.now(), 1, 2, Features{Rows: true, Elections: true, Rollback: true})
		}
		p.delivers(vote(1, 6, 5, 139))
		sections := (&wire.RollbackSection{Querying: true, Start: before, Position: wire.LogPosition{Term: 6, LastTerm: 5, LastIndex: 139}}).AppendSection(wire.NewRowWriter(1).AppendSection(nil), 0)
		if _, err := p.Row(p.now(), &fabric.Row{Owner: 1, Incarnation: 2, Version: 1, Sections: sections}, udp, nil); err != nil {
			t.Fatal(err)
		}
		if r := p.peer(1).history; r.termBound != 0 {
			t.Errorf("after a former process (%v): its disk has what it had, and counts as one that went back: %+v", former, r)
		}
	}
}

// TestHandoverSkipsForgottenTerms: one handover mends a member that has forgotten terms far above the cluster's. The term that it names
// is not taken for the leader's own, which would look like a disk that went back at its next start.
func TestHandoverSkipsForgottenTerms(t *testing.T) {
	for bar, want := range map[uint64]uint64{0: 6, 6: 6, 900: 900, 1 << 60: 5 + election.MaxTermLift} {
		p := newRecoveringEngine(t, before, 1, 2)
		p.receiveAnswer(1, before, before)
		p.receiveAnswer(2, before, before)
		p.receiveRollbackRow(1, 2, wire.RollbackSection{Position: after, RolledBack: true, FenceTerm: bar, Previous: before, Start: after})
		if got := p.send(newMessage(raftpb.MsgTimeoutNow, 3, 2, 6, nil)).M.GetTerm(); got != want || p.rollback.position.Term != 6 {
			t.Errorf("bar %d: the successor is told term %d, want %d; the leader is in term %d", bar, got, want, p.rollback.position.Term)
		}
		p.delivers(newMessage(raftpb.MsgTimeoutNow, 2, 3, 900, nil))
		p.delivers(vote(2, 1<<60, 5, 139))
		if s, _ := p.RollbackState(2); s.Position != before {
			t.Errorf("member 2 is believed to have %+v", s.Position)
		}
	}
}

// TestHandoverKeepsFloor: nor does that term end the leader's duty to wait for what others have committed early.
func TestHandoverKeepsFloor(t *testing.T) {
	p := newRecoveringEngine(t, before, 1, 2)
	p.Engine.early = &early{timeout: electionTimeout, sentTerm: 6, leads: 6, floor: floor{6, 150}}
	p.receiveRollbackRow(1, 2, wire.RollbackSection{Position: after, RolledBack: true, FenceTerm: 900, Previous: before, Start: after})
	if p.send(newMessage(raftpb.MsgTimeoutNow, 3, 2, 6, nil)); p.Floor() != 150 {
		t.Errorf("the floor is %d", p.Floor())
	}
}

// TestSuccessorInheritsHandoverCooldown: a successor does not hand over again at once, though it had never heard of the member.
func TestSuccessorInheritsHandoverCooldown(t *testing.T) {
	back := wire.RollbackSection{Position: after, RolledBack: true, FenceTerm: 6, Previous: before, Start: after}
	old := newRecoveringEngine(t, before, 1, 2)
	old.receiveRollbackRow(1, 1, back)
	word := old.send(newMessage(raftpb.MsgTimeoutNow, 3, 2, 5, nil)).M
	for _, told := range []bool{false, true} {
		p := newRecoveringEngine(t, before, 1, 2)
		p.receiveAnswer(1, before, before)
		p.receiveAnswer(2, wire.LogPosition{Term: 6, LastTerm: 6, LastIndex: 150}, before)
		if told {
			p.delivers(newMessage(raftpb.MsgTimeoutNow, 2, 3, 5, func(m *raftpb.Message) { m.Context = word.Context }))
		}
		p.send(newMessage(raftpb.MsgApp, 3, 2, 6, nil))
		p.receiveRollbackRow(1, 2, back)
		if out := p.Take(); (len(out.Raft) == 0) != told {
			t.Errorf("told of the last handover: %v; raft gets %v", told, out.Raft)
		}
		if p.admits(word) {
			t.Error("the word of term 5 is taken in term 6")
		}
	}
}
