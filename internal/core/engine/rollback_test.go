package engine

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
)

func TestDiskRollbackIsDetectedFromLogPositions(t *testing.T) {
	for _, c := range []struct {
		name        string
		past, start wire.LogPosition
		want        bool
	}{
		{"no previous position", wire.LogPosition{}, wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 5}, false},
		{"same position", wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 5}, wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 5}, false},
		{"earlier term", wire.LogPosition{Term: 3, LastTerm: 2, LastIndex: 5}, wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 5}, true},
		{"fewer entries of the current term", wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 5}, wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 4}, true},
		{"no entries of the current term", wire.LogPosition{Term: 2, LastTerm: 2, LastIndex: 5}, wire.LogPosition{Term: 2, LastTerm: 1, LastIndex: 9}, true},
		{"log truncated by a new leader", wire.LogPosition{Term: 4, LastTerm: 3, LastIndex: 11}, wire.LogPosition{Term: 4, LastTerm: 3, LastIndex: 10}, false},
		{"log truncated in a term that peers have not seen", wire.LogPosition{Term: 3, LastTerm: 3, LastIndex: 11}, wire.LogPosition{Term: 4, LastTerm: 4, LastIndex: 10}, false},
	} {
		if got := isRollback(c.past, c.start); got != c.want {
			t.Errorf("%s: isRollback(%v, %v) = %v", c.name, c.past, c.start, got)
		}
	}
}

const electionTimeout = time.Second

// newRecoveringEngine starts member 3 at the position start with Config.Recover. Its peers are
// connected but have not answered its query.
func newRecoveringEngine(t *testing.T, start wire.LogPosition, peers ...fabric.MemberID) *testEngine {
	t.Helper()
	p := newTestEngine(t, 3, func(c *Config) {
		arbitrated(c)
		c.ElectionTimeout, c.Recover = electionTimeout, true
	})
	p.Position(start.Term, start.LastTerm, start.LastIndex)
	for _, id := range peers {
		p.meet(id)
		p.Handshake(p.now(), id, 1, Features{Rows: true, Elections: true, Rollback: true})
	}
	p.elect(append(peers, 3)...)
	p.Take()
	return p
}

// receiveRollbackRow delivers s, the section that the peer id publishes for the detection of
// rolled-back disks.
func (p *testEngine) receiveRollbackRow(id fabric.MemberID, version uint64, s wire.RollbackSection) {
	p.t.Helper()
	sections := s.AppendSection(wire.NewRowWriter(id).AppendSection(nil), fabric.MaxRowSections, 0)
	if _, err := p.Row(p.now(), &fabric.Row{Owner: id, Incarnation: 1, Version: version, Sections: sections}, udp, nil); err != nil {
		p.t.Fatal(err)
	}
}

// receiveAnswer delivers an answer from the peer id, which is at position own and remembers member
// 3 at position past.
func (p *testEngine) receiveAnswer(id fabric.MemberID, own, past wire.LogPosition) {
	p.t.Helper()
	r := peerHistory{past: past}
	r.checkStart(p.Rollback.startPosition, own.Term)
	p.receiveRollbackRow(id, 1, wire.RollbackSection{Position: own, Answers: []wire.RollbackAnswer{{Member: 3, Incarnation: 1, Previous: past, FenceTerm: r.fenceTerm}}})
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

// delivers passes m to the engine and reports whether it may be passed on to raft.
func (p *testEngine) delivers(m *raftpb.Message) bool {
	return p.Receive(p.now(), fabric.MemberID(m.GetFrom()), m)
}

var (
	before = wire.LogPosition{Term: 5, LastTerm: 5, LastIndex: 139}
	after  = wire.LogPosition{Term: 5, LastTerm: 5, LastIndex: 38}
)

// A starting member must not acknowledge or vote until all peers have answered. If it lost nothing,
// it then behaves normally.
func TestStartingMemberChecksForDiskRollbackBeforeAckingOrVoting(t *testing.T) {
	p := newRecoveringEngine(t, before, 1, 2)
	rows, _ := p.published()
	var s wire.RollbackSection
	if ok, err := s.Parse(rows[0].Sections); !ok || err != nil || !s.Querying || s.Position != before {
		t.Errorf("first row has section %+v (error %v), want a query with the start position", s, err)
	}
	p.receiveAnswer(1, before, before)
	if p.send(accept(1, 5, 139)) != nil || p.delivers(vote(1, 6, 5, 139)) {
		t.Error("the member acknowledges or votes before member 2 has answered")
	}
	p.receiveAnswer(2, before, before)
	if p.send(accept(1, 5, 139)) == nil || !p.delivers(vote(1, 6, 5, 139)) {
		t.Error("the member does not acknowledge and vote after all peers have answered")
	}
	if out := p.Take(); len(out.Rollbacks) > 0 {
		t.Errorf("got events %+v without a disk rollback, want none", out.Rollbacks)
	}
}

// The startup check for a disk rollback must not wait for a peer that is down, and must wait at
// most an election timeout for a silent one. A peer that connects late gets no vote until it has
// answered.
func TestStartupCheckForDiskRollbackWaitsAtMostOneElectionTimeout(t *testing.T) {
	p := newRecoveringEngine(t, before, 1, 2)
	p.receiveAnswer(1, before, before)
	p.Absent(p.now(), 2)
	if p.send(accept(1, 5, 139)) == nil {
		t.Error("the member waits for a peer that is down")
	}
	p.Handshake(p.now(), 2, 2, Features{Rows: true, Elections: true, Rollback: true})
	if p.delivers(vote(2, 6, 5, 139)) {
		t.Error("the member votes for a peer that has not answered")
	}
	p.receiveAnswer(2, before, before)
	if !p.delivers(vote(2, 6, 5, 139)) {
		t.Error("the member does not vote for member 2 after its answer")
	}

	p = newRecoveringEngine(t, before, 1, 2)
	p.receiveAnswer(1, before, before)
	if p.pass(electionTimeout - 2*ms); p.send(accept(1, 5, 139)) != nil {
		t.Error("the member did not wait for the answer of member 2")
	}
	if p.pass(2 * ms); p.send(accept(1, 5, 139)) == nil {
		t.Error("the member waits longer than an election timeout")
	}
}

// A rolled-back member must respond only to leaders that were elected after its restart. It has
// recovered when it stores an entry from such a leader.
func TestRolledBackMemberRecoversUnderNewLeader(t *testing.T) {
	p := newRecoveringEngine(t, after, 1, 2)
	p.receiveAnswer(1, before, before)
	p.receiveAnswer(2, before, wire.LogPosition{Term: 5, LastTerm: 5, LastIndex: 100})
	out := p.Take()
	if len(out.Rollbacks) != 1 || out.Rollbacks[0].Kind != RollbackDetected || out.Rollbacks[0].Previous != before || out.Rollbacks[0].Current != after {
		t.Fatalf("got events %+v, want one RollbackDetected with both positions", out.Rollbacks)
	}
	if p.send(accept(1, 5, 38)) != nil || p.send(newMessage(raftpb.MsgHeartbeatResp, 3, 1, 5, nil)) != nil {
		t.Error("the member responds to the leader from before the disk rollback")
	}
	if why := p.Arbiter().State().Abstains; why != "rolled back" {
		t.Errorf("reason for abstaining = %q, want the disk rollback", why)
	}
	if p.send(accept(2, 6, 38)) == nil {
		t.Error("the member does not respond to a new leader")
	}
	entry := &raftpb.Entry{Term: new(uint64(6)), Index: new(uint64(140))}
	p.Stored(p.now(), nil, []*raftpb.Entry{entry})
	if out := p.Take(); len(out.Rollbacks) != 1 || out.Rollbacks[0].Kind != RollbackRecovered {
		t.Errorf("got events %+v after an entry from a new leader, want RollbackRecovered", out.Rollbacks)
	}
	if !p.delivers(vote(1, 7, 6, 140)) {
		t.Error("the member does not vote after it has recovered")
	}
}

// Losing a term, and possibly a vote in it, is a disk rollback even if no entries were lost.
func TestRolledBackMemberDoesNotVoteTwiceInTerm(t *testing.T) {
	p := newRecoveringEngine(t, wire.LogPosition{Term: 5, LastTerm: 5, LastIndex: 139}, 1, 2)
	p.receiveAnswer(1, before, before)
	p.receiveAnswer(2, wire.LogPosition{Term: 6, LastTerm: 5, LastIndex: 139}, wire.LogPosition{Term: 6, LastTerm: 5, LastIndex: 139})
	if p.delivers(vote(1, 6, 5, 139)) {
		t.Error("the member may vote a second time in term 6")
	}
	if !p.delivers(vote(1, 7, 5, 139)) {
		t.Error("the member refuses an up-to-date candidate although all peers have answered")
	}
}

// A rolled-back member may vote only after all voters have answered, and only for a candidate that
// is as up to date as they are. It rejects a pre-vote for any term in which it may already have
// voted, and the rejection carries the highest such term.
func TestRolledBackMemberVotesOnlyAfterAllVotersReportTheirLogs(t *testing.T) {
	p := newRecoveringEngine(t, after, 1, 2)
	p.receiveAnswer(1, before, before)
	p.pass(2 * electionTimeout)
	p.Take()
	if p.delivers(vote(1, 6, 5, 139)) {
		t.Error("the member votes before member 2 has answered")
	}
	if out := p.Take(); len(out.Rollbacks) != 1 || out.Rollbacks[0].Kind != RollbackWaiting || out.Rollbacks[0].Missing[0] != 2 {
		t.Errorf("got events %+v, want RollbackWaiting for member 2", out.Rollbacks)
	}
	p.receiveAnswer(2, before, before)
	if p.delivers(vote(2, 6, 5, 138)) {
		t.Error("the member votes for a candidate whose log is behind that of member 1")
	}
	if !p.delivers(vote(2, 6, 5, 139)) {
		t.Error("the member does not vote for an up-to-date candidate")
	}
	p.resent()
	pre := vote(2, 5, 5, 139)
	pre.Type = raftpb.MsgPreVote.Enum()
	if p.delivers(pre) {
		t.Error("the member grants a pre-vote for a term in which it may have voted")
	}
	if f := p.resent(); len(f) != 1 || !f[0].M.GetReject() || f[0].M.GetTerm() != 5 {
		t.Errorf("sent %+v, want a rejection with term 5", f)
	}
}

// A delayed vote may be meant for the incarnation that still had the whole log. Raft could campaign
// in that term again and become the leader without the lost entries. A vote therefore counts only
// if this member is allowed to request it.
func TestVoteForEarlierIncarnationIsIgnored(t *testing.T) {
	granted := func(term uint64) *raftpb.Message { return newMessage(raftpb.MsgVoteResp, 2, 3, term, nil) }
	campaigned := wire.LogPosition{Term: 6, LastTerm: 5, LastIndex: 139}
	p := newRecoveringEngine(t, after, 1, 2)
	if p.delivers(granted(6)) {
		t.Error("the member counts a vote before its startup check for a disk rollback has ended")
	}
	p.receiveAnswer(1, after, before)
	p.receiveAnswer(2, campaigned, campaigned)
	p.pass(2 * electionTimeout)
	if p.delivers(granted(6)) {
		t.Error("the member counts a vote for a term in which its earlier incarnation campaigned")
	}
	if p.delivers(granted(7)) {
		t.Error("the member counts a vote although its log is behind that of member 2")
	}
	if !p.delivers(newMessage(raftpb.MsgVoteResp, 2, 3, 7, func(m *raftpb.Message) { m.Reject = new(true) })) {
		t.Error("a vote rejection was withheld from raft")
	}

	for name, c := range map[string]struct{ start, others wire.LogPosition }{"was not rolled back": {before, before}, "is as up to date as its peers": {after, after}} {
		p = newRecoveringEngine(t, c.start, 1, 2)
		p.receiveAnswer(1, c.others, before)
		p.receiveAnswer(2, c.others, before)
		if p.pass(2 * electionTimeout); !p.delivers(granted(6)) {
			t.Errorf("a member that %s does not count a vote", name)
		}
	}
}

// A member that restarts with an empty disk may not know all voters yet.
func TestRolledBackMemberDoesNotVoteWithoutConfiguration(t *testing.T) {
	p := newTestEngine(t, 3, func(c *Config) {
		arbitrated(c)
		c.ElectionTimeout, c.Recover = electionTimeout, true
	}, 1)
	p.Position(0, 0, 0)
	p.Handshake(p.now(), 1, 1, Features{Rows: true, Elections: true, Rollback: true})
	p.receiveAnswer(1, before, before)
	if p.pass(2 * electionTimeout); p.delivers(vote(1, 6, 5, 139)) {
		t.Error("the member votes although unknown voters may not have answered")
	}
}

// A disk must still count as rolled back across a second restart, even if the member has learned
// the current term in between.
func TestDiskStillCountsAsRolledBackAfterSecondRestart(t *testing.T) {
	for _, c := range []struct {
		name  string
		first wire.RollbackSection // last section published by the rolled-back incarnation
		start wire.LogPosition
		want  uint64
	}{
		{"disk rollback was announced", wire.RollbackSection{Position: after, RolledBack: true, FenceTerm: 5, Previous: before, Start: after}, wire.LogPosition{Term: 6, LastTerm: 4, LastIndex: 38}, 6},
		{"exited while querying", wire.RollbackSection{Position: after, Querying: true, Start: wire.LogPosition{Term: 4, LastTerm: 4, LastIndex: 38}}, wire.LogPosition{Term: 6, LastTerm: 4, LastIndex: 38}, 6},
		{"had recovered", wire.RollbackSection{Position: after, RolledBack: true, Previous: before, Start: after}, wire.LogPosition{Term: 6, LastTerm: 6, LastIndex: 38}, 0},
	} {
		p := newRecoveringEngine(t, wire.LogPosition{Term: 6, LastTerm: 5, LastIndex: 139}, 1, 2)
		for i, s := range []wire.RollbackSection{{Position: before}, c.first, {Position: c.start, Start: c.start, Querying: true}} {
			sections := s.AppendSection(wire.NewRowWriter(1).AppendSection(nil), fabric.MaxRowSections, 0)
			if _, err := p.Row(p.now(), &fabric.Row{Owner: 1, Incarnation: uint64(i + 1), Version: 1, Sections: sections}, udp, nil); err != nil {
				t.Fatal(err)
			}
		}
		if got := p.Rollback.histories.of(1).fenceTerm; got != c.want {
			t.Errorf("%s: fence term = %d, want %d", c.name, got, c.want)
		}
	}
}

// The commit index of a heartbeat must be lowered to the prefix that the log is known to share with
// the leader's.
func TestHeartbeatCommitIsLimitedToSharedLog(t *testing.T) {
	for _, c := range []struct {
		name         string
		start        wire.LogPosition
		accepts      uint64
		commit, want uint64
	}{
		{"restored backup", after, 0, 139, 38},
		{"restored backup that ends in a stale tail", wire.LogPosition{Term: 5, LastTerm: 4, LastIndex: 12}, 0, 139, 0},
		{"log ends in a stale tail", wire.LogPosition{Term: 5, LastTerm: 4, LastIndex: 12}, 0, 10, 0},
		{"stale tail with an acknowledged prefix", wire.LogPosition{Term: 5, LastTerm: 4, LastIndex: 12}, 5, 10, 5},
		{"no disk rollback", before, 0, 139, 139},
		{"entries acknowledged since the restart", wire.LogPosition{Term: 5, LastTerm: 4, LastIndex: 12}, 20, 20, 20},
	} {
		p := newRecoveringEngine(t, c.start, 1, 2)
		p.receiveAnswer(1, before, before)
		if c.accepts != 0 {
			p.send(accept(1, 5, c.accepts))
		}
		beat := newMessage(raftpb.MsgHeartbeat, 1, 3, 5, func(m *raftpb.Message) { m.Commit = &c.commit })
		if !p.delivers(beat) || beat.GetCommit() != c.want {
			t.Errorf("%s: commit index = %d, want %d", c.name, beat.GetCommit(), c.want)
		}
	}
}

// The leader must transfer leadership only once, and only to a voter that has all committed entries
// and is neither querying nor rolled back.
func TestLeaderTransfersLeadershipOnceAfterPeerDiskRollback(t *testing.T) {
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
		t.Errorf("without a successor, got events %+v and raft messages %+v, want only RollbackDetected", out.Rollbacks, out.Raft)
	}
	p.receiveRollbackRow(2, 3, wire.RollbackSection{Position: at(150)})
	p.receiveRollbackRow(1, 3, back)
	out := p.Take()
	if len(out.Raft) != 1 || out.Raft[0].GetType() != raftpb.MsgTransferLeader || out.Raft[0].GetFrom() != 2 {
		t.Errorf("got events %+v and raft messages %+v, want a transfer to member 2", out.Rollbacks, out.Raft)
	}
	p.pass(cooldownTimeouts * electionTimeout / 2)
	p.receiveRollbackRow(1, 4, back)
	if out := p.Take(); len(out.Raft) != 0 {
		t.Errorf("the leader started a second transfer during the cooldown: %+v", out.Raft)
	}
	p.receiveRollbackRow(1, 5, wire.RollbackSection{Position: at(156)})
	if out := p.Take(); len(out.Rollbacks) != 1 || out.Rollbacks[0].Kind != RollbackRecovered {
		t.Errorf("got events %+v, want RollbackRecovered for member 1", out.Rollbacks)
	}
}

// If no other voter has all committed entries, the leader must keep its role and report that once.
func TestLeaderReportsOnceThatNoVoterCanTakeOverLeadership(t *testing.T) {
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
		t.Errorf("got events %+v, want RollbackDetected and one RollbackNoSuccessor", events)
	}
}

// A leader that runs stock etcd cannot answer a member's startup query about a disk rollback, but
// the commit index of its heartbeats reveals how long the member's log was before the rollback.
func TestDiskRollbackIsDetectedFromStockLeaderHeartbeats(t *testing.T) {
	p := newRecoveringEngine(t, after, 1, 2)
	for _, id := range []fabric.MemberID{1, 2} {
		p.Handshake(p.now(), id, 0, Features{})
	}
	beat := func(term, commit uint64) *raftpb.Message {
		return newMessage(raftpb.MsgHeartbeat, 1, 3, term, func(m *raftpb.Message) { m.Commit = &commit })
	}
	p.delivers(beat(5, 139))
	p.delivers(beat(5, 139))
	out := p.Take()
	if len(out.Rollbacks) != 2 || out.Rollbacks[0].Previous.LastIndex != 139 || out.Rollbacks[1].Kind != RollbackNoHandover || out.Rollbacks[1].Other != 1 {
		t.Errorf("got events %+v, want RollbackDetected and RollbackNoHandover", out.Rollbacks)
	}
	if p.send(accept(1, 5, 38)) != nil {
		t.Error("the member responds to the leader from before the disk rollback")
	}
	next := beat(6, 0)
	next.From = new(uint64(2))
	if p.delivers(next); p.send(accept(2, 6, 38)) == nil {
		t.Error("the member does not respond to the next leader")
	}
}

func TestSavedLogPositionsOfPeersSurviveRestart(t *testing.T) {
	p := newRecoveringEngine(t, before, 1, 2)
	p.receiveRollbackRow(1, 1, wire.RollbackSection{Position: before})
	saved := p.Rollback.PeerPositions()
	p = newTestEngine(t, 3, func(c *Config) { c.ElectionTimeout, c.Recover = electionTimeout, true })
	p.Position(5, 5, 139)
	if err := p.Rollback.RestorePeerPositions(saved); err != nil {
		t.Fatal(err)
	}
	p.meet(1)
	sections := (&wire.RollbackSection{Querying: true, Start: after, Position: after}).AppendSection(wire.NewRowWriter(1).AppendSection(nil), fabric.MaxRowSections, 0)
	if _, err := p.Row(p.now(), &fabric.Row{Owner: 1, Incarnation: 2, Version: 1, Sections: sections}, udp, nil); err != nil {
		t.Fatal(err)
	}
	rows, _ := p.published()
	var s wire.RollbackSection
	if _, err := s.Parse(rows[len(rows)-1].Sections); err != nil || len(s.Answers) != 1 || s.Answers[0].Previous != before || s.Answers[0].Incarnation != 2 {
		t.Errorf("answers = %+v (error %v), want the saved position of member 1", s.Answers, err)
	}
	for i := range saved {
		if p.Rollback.RestorePeerPositions(append(append([]byte(nil), saved[:i]...), saved[i+1:]...)) == nil {
			t.Errorf("RestorePeerPositions accepted data without byte %d", i)
		}
	}
}

// A message that arrives before the first row of a new incarnation must not be attributed
// to the previous incarnation.
func TestEarlyMessageFromRestartedPeerIsNotMistakenForDiskRollback(t *testing.T) {
	for _, former := range []bool{false, true} {
		p := newRecoveringEngine(t, before, 1, 2)
		version := uint64(1)
		if former {
			p.receiveRollbackRow(1, version, wire.RollbackSection{Position: before, Start: before})
			p.Handshake(p.now(), 1, 2, Features{Rows: true, Elections: true, Rollback: true})
		}
		p.delivers(vote(1, 6, 5, 139))
		sections := (&wire.RollbackSection{Querying: true, Start: before, Position: wire.LogPosition{Term: 6, LastTerm: 5, LastIndex: 139}}).AppendSection(wire.NewRowWriter(1).AppendSection(nil), fabric.MaxRowSections, 0)
		if _, err := p.Row(p.now(), &fabric.Row{Owner: 1, Incarnation: 2, Version: 1, Sections: sections}, udp, nil); err != nil {
			t.Fatal(err)
		}
		if r := p.Rollback.histories.of(1); r.fenceTerm != 0 {
			t.Errorf("earlier incarnation known = %v: an intact peer is considered rolled back: %+v", former, r)
		}
	}
}

// One leadership transfer must be enough for a member that has forgotten terms far above the
// cluster's. The raised term of MsgTimeoutNow must not be recorded as the leader's own, or the
// leader would appear rolled back at its next start.
func TestLeadershipTransferSkipsTermsLostByRolledBackPeer(t *testing.T) {
	for bar, want := range map[uint64]uint64{0: 6, 6: 6, 900: 900, 1 << 60: 5 + election.MaxTermLift} {
		p := newRecoveringEngine(t, before, 1, 2)
		p.receiveAnswer(1, before, before)
		p.receiveAnswer(2, before, before)
		p.receiveRollbackRow(1, 2, wire.RollbackSection{Position: after, RolledBack: true, FenceTerm: bar, Previous: before, Start: after})
		if got := p.send(newMessage(raftpb.MsgTimeoutNow, 3, 2, 6, nil)).M.GetTerm(); got != want || p.Rollback.position.Term != 6 {
			t.Errorf("bound %d: MsgTimeoutNow has term %d, want %d; the leader's term is %d, want 6", bar, got, want, p.Rollback.position.Term)
		}
		p.delivers(newMessage(raftpb.MsgTimeoutNow, 2, 3, 900, nil))
		p.delivers(vote(2, 1<<60, 5, 139))
		if s, _ := p.Rollback.State(2); s.Position != before {
			t.Errorf("recorded position of member 2 changed to %+v", s.Position)
		}
	}
}

// A leadership transfer for a rolled-back peer puts a higher term into MsgTimeoutNow. That must not
// make the leader forget which entries followers may have committed early.
func TestLeadershipTransferKeepsRecordOfEarlyCommits(t *testing.T) {
	p := newRecoveringEngine(t, before, 1, 2)
	*p.positions = positions{env: p.env, enabled: true, sentTerm: 6, leads: 6, floor: floor{6, 150}}
	p.receiveRollbackRow(1, 2, wire.RollbackSection{Position: after, RolledBack: true, FenceTerm: 900, Previous: before, Start: after})
	if p.send(newMessage(raftpb.MsgTimeoutNow, 3, 2, 6, nil)); p.Reads.Floor() != 150 {
		t.Errorf("Floor() = %d, want 150", p.Reads.Floor())
	}
}

// A successor must not transfer leadership again at once, even if it has not received any row
// from the member whose disk was rolled back.
func TestNewLeaderDoesNotRepeatLeadershipTransferForSameDiskRollback(t *testing.T) {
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
			t.Errorf("notified of the last transfer = %v: raft messages = %v, want a transfer only if not notified", told, out.Raft)
		}
		if p.admit(word) {
			t.Error("a MsgTimeoutNow of term 5 was admitted in term 6")
		}
	}
}
