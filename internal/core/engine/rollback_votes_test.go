package engine

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
)

// In these tests, member 3 starts at the position after. Member 2 remembers it at the position before, and was
// down when members 1 and 3 went on to latest.
var latest = wire.LogPosition{Term: 5, LastTerm: 5, LastIndex: 150}

// newRolledBackEngine returns member 3 after member 2 has revealed its rollback. Member 1 is down.
func newRolledBackEngine(t *testing.T) *testEngine {
	t.Helper()
	p := newDetectingEngine(t, after)
	p.Absent(p.now(), 1)
	p.receiveAnswer(2, before, before)
	p.Take()
	return p
}

// request returns a request for a vote or pre-vote in the given term from a member with the given log.
func request(kind raftpb.MessageType, from, term uint64, log wire.LogPosition) *raftpb.Message {
	m := vote(from, term, log.LastTerm, log.LastIndex)
	m.Type = kind.Enum()
	return m
}

// supports reports whether the member lets raft grant a pre-vote for term 6.
func (p *testEngine) supports(from uint64, log wire.LogPosition) bool {
	return !p.Rollback.withholds(request(raftpb.MsgPreVote, from, 6, log))
}

func (p *testEngine) wantWaitsFor(want ...fabric.MemberID) {
	p.t.Helper()
	if got := p.Rollback.WaitsFor(); !slices.Equal(got, want) {
		p.t.Errorf("WaitsFor() = %v, want %v", got, want)
	}
}

func (p *testEngine) storeUpTo(term, index uint64) {
	p.Stored(p.now(), nil, []*raftpb.Entry{{Term: &term, Index: &index}})
}

// released reports whether the engine has passed the held message m on to raft since the last call of Take.
func (p *testEngine) released(m *raftpb.Message) bool {
	return slices.ContainsFunc(p.Take().Raft, func(r ToRaft) bool { return r.Message == m })
}

func TestRolledBackMemberSupportsNobodyWhileAVoterIsSilent(t *testing.T) {
	for _, m := range []*raftpb.Message{
		request(raftpb.MsgPreVote, 2, 6, before),
		request(raftpb.MsgVote, 2, 6, before),
		request(raftpb.MsgVote, 9, 6, before),
		newMessage(raftpb.MsgPreVoteResp, 2, 3, 6, nil),
		newMessage(raftpb.MsgVoteResp, 2, 3, 6, nil),
		newMessage(raftpb.MsgTimeoutNow, 2, 3, 5, nil),
	} {
		p := newRolledBackEngine(t)
		if p.delivers(m) || p.ReceiveFallback(p.now(), sender(m), m) {
			t.Errorf("%v of member %d reaches raft", m.GetType(), m.GetFrom())
		}

		out := p.Take()
		if len(out.Discarded) != 2 {
			t.Errorf("%v: %d messages are discarded, want 2", m.GetType(), len(out.Discarded))
		}
		if e := out.Rollbacks; len(e) != 1 || e[0].Kind != RollbackWithheld || !slices.Equal(e[0].WaitsFor, []fabric.MemberID{1}) {
			t.Errorf("%v: got the events %+v, want one RollbackWithheld that names member 1", m.GetType(), e)
		}
	}
}

func TestRolledBackMemberStillHearsRejections(t *testing.T) {
	p := newRolledBackEngine(t)
	if !p.delivers(newMessage(raftpb.MsgPreVoteResp, 2, 3, 7, func(m *raftpb.Message) { m.Reject = new(true) })) {
		t.Error("a rejection, from which raft learns the term, does not reach raft")
	}
}

func TestRolledBackMemberSupportsOnlyTheBestLog(t *testing.T) {
	p := newRolledBackEngine(t)
	p.receiveAnswer(1, latest, latest)
	p.wantWaitsFor(1)

	if p.delivers(request(raftpb.MsgVote, 2, 6, before)) {
		t.Error("the member votes for a candidate that lacks entries of member 1")
	}
	if p.delivers(newMessage(raftpb.MsgVoteResp, 2, 3, 6, nil)) {
		t.Error("the member counts a vote for itself")
	}
	if !p.delivers(request(raftpb.MsgVote, 1, 6, latest)) {
		t.Error("the member does not vote for the candidate with the best log")
	}
}

func TestRolledBackMemberWithTheBestLogCanBeElected(t *testing.T) {
	p := newRolledBackEngine(t)
	p.receiveAnswer(1, wire.LogPosition{Term: 6, LastTerm: 4, LastIndex: 20}, before)
	p.receiveRollbackRow(2, 2, wire.RollbackSection{Position: wire.LogPosition{Term: 5, LastTerm: 5, LastIndex: 30}})
	p.wantWaitsFor()

	if !p.delivers(newMessage(raftpb.MsgPreVoteResp, 2, 3, 6, nil)) {
		t.Error("the member counts no pre-vote, and so never reaches a later term")
	}
	if p.delivers(newMessage(raftpb.MsgVoteResp, 2, 3, 6, nil)) {
		t.Error("the member counts a vote in a term in which it may have voted for member 1")
	}
	if !p.delivers(newMessage(raftpb.MsgVoteResp, 2, 3, 7, nil)) {
		t.Error("the member counts no vote for itself, although member 2 has since been rolled back behind it")
	}
}

func TestVotersThatCannotAnswerAreNotAwaited(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(p *testEngine)
		exempt bool
	}{
		"stock, and about to campaign": {change: func(p *testEngine) {
			p.Handshake(p.now(), 1, 0, Features{})
			p.pass(2 * electionTimeout)
		}},
		"stock, and silent": {exempt: true, change: func(p *testEngine) {
			p.Handshake(p.now(), 1, 0, Features{})
			p.pass(campaignsWithin * electionTimeout)
		}},
		"removed": {exempt: true, change: func(p *testEngine) { p.elect(2, 3) }},
		"removed in the configuration of a peer": {exempt: true, change: func(p *testEngine) {
			p.receiveConfiguration(2, 100, 2, 3)
		}},
		"missing from an older configuration": {change: func(p *testEngine) { p.receiveConfiguration(2, 10, 2, 3) }},
		"replaced by an unknown voter":        {change: func(p *testEngine) { p.receiveConfiguration(2, 100, 2, 3, 4) }},
		"keeps refusing this member": {exempt: true, change: func(p *testEngine) {
			p.Unknown(p.now(), 1)
			p.pass(electionTimeout)
			p.Unknown(p.now(), 1)
		}},
		"refuses this member while it starts": {change: func(p *testEngine) {
			p.Unknown(p.now(), 1)
			p.pass(electionTimeout)
		}},
	} {
		p := newRolledBackEngine(t)
		p.Configured(p.now(), membersAt(after.LastIndex, 1, 2, 3))
		tc.change(p)
		if got := p.supports(2, before); got != tc.exempt {
			t.Errorf("%s: the member supports member 2: %v, want %v", name, got, tc.exempt)
		}
	}
}

func membersAt(applied uint64, voters ...fabric.MemberID) election.Members {
	return election.Members{Voters: voters, Applied: applied}
}

func (p *testEngine) receiveConfiguration(id fabric.MemberID, applied uint64, voters ...fabric.MemberID) {
	p.t.Helper()
	c := wire.Configuration{Applied: applied, Voters: voters}
	p.receiveRollbackRow(id, 2, wire.RollbackSection{Position: before, Configuration: c})
}

func TestVoterThatWasAddedAfterTheBackupCanBeElected(t *testing.T) {
	p := newRolledBackEngine(t)
	p.receiveConfiguration(2, 100, 2, 3, 4)
	p.wantWaitsFor(4)
	if !p.delivers(request(raftpb.MsgVote, 4, 6, latest)) {
		t.Error("the member does not vote for the voter that it waits for")
	}
}

func TestRolledBackPeerIsToldTheConfiguration(t *testing.T) {
	for _, start := range []wire.LogPosition{before, after} {
		p := newDetectingEngine(t, before)
		p.Configured(p.now(), membersAt(139, 1, 2, 3))
		p.Rollback.histories.of(1).past = before
		p.Rollback.histories.of(1).incarnation = 1
		p.receiveRollbackRow(1, 1, wire.RollbackSection{Querying: true, Start: start, Position: start})

		rows, _ := p.published()
		var s wire.RollbackSection
		if _, err := s.Parse(rows[len(rows)-1].Sections); err != nil {
			t.Fatal(err)
		}
		told := s.Configuration.Applied == 139 && slices.Equal(s.Configuration.Voters, []fabric.MemberID{1, 2, 3})
		if told != (start == after) {
			t.Errorf("a peer that starts at %v is told the configuration %+v", start, s.Configuration)
		}
	}
}

func TestVoterWithoutRowsShowsItsLogByCampaigning(t *testing.T) {
	p := newRolledBackEngine(t)
	p.Handshake(p.now(), 1, 0, Features{})
	if !p.delivers(request(raftpb.MsgPreVote, 1, 6, latest)) {
		t.Error("the member does not support the stock voter")
	}
	if p.pass(campaignsWithin * electionTimeout); p.supports(2, before) {
		t.Error("the member supports a candidate that is known to lack entries of the stock voter")
	}
}

func TestVotesWaitForTheQuery(t *testing.T) {
	for name, tc := range map[string]struct {
		end  func(p *testEngine)
		want bool
	}{
		"answer":   {want: true, end: func(p *testEngine) { p.receiveAnswer(1, before, before) }},
		"absence":  {want: true, end: func(p *testEngine) { p.Absent(p.now(), 1) }},
		"timeout":  {want: true, end: func(p *testEngine) { p.pass(electionTimeout) }},
		"rollback": {end: func(p *testEngine) { p.receiveAnswer(1, latest, latest) }},
	} {
		for _, m := range []*raftpb.Message{request(raftpb.MsgVote, 2, 6, before), newMessage(raftpb.MsgVoteResp, 2, 3, 6, nil)} {
			p := newDetectingEngine(t, before)
			p.receiveAnswer(2, before, before)
			if !p.delivers(request(raftpb.MsgPreVote, 2, 6, before)) {
				t.Errorf("%s: a pre-vote waits for the query", name)
			}
			if p.delivers(m) || p.released(m) {
				t.Errorf("%s: %v does not wait for the query", name, m.GetType())
			}

			tc.end(p)
			if got := p.released(m); got != tc.want {
				t.Errorf("%s: %v reaches raft after the query: %v, want %v", name, m.GetType(), got, tc.want)
			}
		}
	}
}

func TestVoteOfPeerThatMissedTheQueryWaitsOnceForItsAnswer(t *testing.T) {
	p := newUnconnectedEngine(t, before, nil)

	m := request(raftpb.MsgVote, 2, 6, before)
	if p.delivers(m) {
		t.Error("the first request does not wait")
	}
	if p.pass(electionTimeout / 2); !p.released(m) {
		t.Error("the request waits for more than half an election timeout")
	}
	if !p.delivers(request(raftpb.MsgVote, 2, 7, before)) {
		t.Error("the second request waits too")
	}
}

func TestVoteWaitsForTheAnswerOfAThirdPeerThatHasJustConnected(t *testing.T) {
	p := newUnconnectedEngine(t, after, nil)
	p.Handshake(p.now(), 2, 1, Features{})
	p.Handshake(p.now(), 1, 1, Features{Rows: true, Rollback: true})
	p.Link(p.now(), 1, stream, true)

	m := request(raftpb.MsgVote, 2, 6, after)
	if p.delivers(m) {
		t.Error("the request does not wait")
	}
	p.receiveAnswer(1, before, before)
	if !slices.Contains(p.Take().Discarded, m) {
		t.Error("the request is not discarded when the answer reveals a rollback")
	}
}

// newUnconnectedEngine returns member 3 after a query that no peer has answered. saved may be nil.
func newUnconnectedEngine(t *testing.T, start wire.LogPosition, saved []byte) *testEngine {
	t.Helper()
	p := newTestEngine(t, 3, func(c *Config) {
		c.RollbackDetection = true
		c.RaftTimeout = electionTimeout
	})
	if saved != nil {
		if err := p.Rollback.RestorePeerPositions(saved); err != nil {
			t.Fatal(err)
		}
	}

	p.Position(start.Term, start.LastTerm, start.LastIndex)
	p.AddPeer(p.now(), 1, true)
	p.AddPeer(p.now(), 2, true)
	p.pass(electionTimeout)
	return p
}

func TestHeldVotesAreBounded(t *testing.T) {
	p := newDetectingEngine(t, before)
	for from := range uint64(2 * maxHeldVotes) {
		p.delivers(request(raftpb.MsgVote, 10+from, 6, before))
		p.delivers(request(raftpb.MsgVote, 10+from, 7, before))
	}

	p.pass(electionTimeout)
	out := p.Take()
	if len(out.Raft) != maxHeldVotes || len(out.Discarded) != 3*maxHeldVotes {
		t.Errorf("%d requests are released and %d discarded, want %d and the rest", len(out.Raft), len(out.Discarded), maxHeldVotes)
	}
	if slices.ContainsFunc(out.Raft, func(r ToRaft) bool { return r.GetTerm() != 7 }) {
		t.Error("a request is released although its sender has moved on to a later term")
	}
}

func TestMemberRecoversOnlyWithAllThatItsLeaderHad(t *testing.T) {
	p := newDetectingEngine(t, after)
	p.Absent(p.now(), 2)
	p.receiveAnswer(1, wire.LogPosition{Term: 6, LastTerm: 6, LastIndex: 160}, before)
	p.delivers(commitUpTo(6, after.LastIndex))
	p.Take()

	for _, at := range []wire.LogPosition{before, {LastTerm: 6, LastIndex: 159}} {
		if p.storeUpTo(at.LastTerm, at.LastIndex); len(p.rollbackEvents()) > 0 {
			t.Errorf("the member has recovered at index %d", at.LastIndex)
		}
	}

	p.storeUpTo(6, 160)
	if got := p.rollbackEvents(); !slices.Equal(got, []RollbackEventKind{RollbackRecovered}) {
		t.Errorf("got events %v, want RollbackRecovered although member 2 is down", got)
	}
	p.wantWaitsFor()

	p.receiveAnswer(2, wire.LogPosition{Term: 7, LastTerm: 5, LastIndex: 139}, before)
	if got := p.rollbackEvents(); len(got) > 0 {
		t.Errorf("got events %v after a late answer that shows nothing new, want none", got)
	}
}

// The only peer that has answered may be far behind, so an entry of a term that it does not know can be an old one.
func TestOldEntryAboveTheFenceTermIsNoRecovery(t *testing.T) {
	p := newRolledBackEngine(t)
	p.delivers(newMessage(raftpb.MsgApp, 1, 3, 8, nil))
	p.storeUpTo(6, 140)
	p.send(accept(1, 8, 140))
	if p.pass(electionTimeout); len(p.rollbackEvents()) > 0 {
		t.Error("the member has recovered without an entry of its leader's term")
	}

	p.storeUpTo(8, 170)
	if got := p.rollbackEvents(); !slices.Equal(got, []RollbackEventKind{RollbackRecovered}) {
		t.Errorf("got events %v, want RollbackRecovered", got)
	}
}

func TestLyingPeerCannotKeepAMemberFromRecovering(t *testing.T) {
	for name, event := range map[string]func(p *testEngine){
		"that peer is removed": func(p *testEngine) { p.elect(1, 3) },
		"the leader commits a new entry": func(p *testEngine) {
			p.delivers(commitUpTo(5, 139))
			p.storeUpTo(5, 140)
			p.wantWaitsFor(2) // A deposed leader could have appended it.
			p.delivers(commitUpTo(5, 140))
			p.pass(electionTimeout)
		},
		"a leader is elected": func(p *testEngine) {
			p.delivers(commitUpTo(6, 139))
			p.storeUpTo(6, 140)
		},
	} {
		p := newDetectingEngine(t, before)
		lie := wire.LogPosition{Term: 1 << 50, LastTerm: 1 << 50, LastIndex: 1 << 50}
		p.receiveAnswer(2, lie, lie)
		p.receiveAnswer(1, before, before)
		p.wantWaitsFor(2)
		p.Take()

		event(p)
		if got := p.rollbackEvents(); !slices.Equal(got, []RollbackEventKind{RollbackRecovered}) {
			t.Errorf("after %s, got events %v, want RollbackRecovered", name, got)
		}
	}
}

func TestOnlyVoterOfAForcedClusterRecoversAtOnce(t *testing.T) {
	p := newRolledBackEngine(t)
	p.elect(3)
	if got := p.rollbackEvents(); !slices.Equal(got, []RollbackEventKind{RollbackRecovered}) {
		t.Errorf("got events %v, want RollbackRecovered", got)
	}
}

func TestMemberRemembersItsRollbackUntilItHasRecovered(t *testing.T) {
	restart := func(p *testEngine, start wire.LogPosition) *testEngine {
		t.Helper()
		p.pass(ms)
		return newUnconnectedEngine(t, start, p.Take().PeerPositions)
	}

	restart(newRolledBackEngine(t), before).wantWaitsFor(1, 2)

	// The member ran without rollback detection in between.
	restart(newRolledBackEngine(t), wire.LogPosition{Term: 6, LastTerm: 6, LastIndex: 140}).wantWaitsFor()

	p := newRolledBackEngine(t)
	p.pass(ms)
	p.receiveAnswer(1, latest, latest)
	p.storeUpTo(latest.LastTerm, latest.LastIndex)
	restart(p, latest).wantWaitsFor()
}

func TestRecoveryOfAPeerIsSavedAtOnce(t *testing.T) {
	p := newDetectingEngine(t, before)
	p.receiveRollbackRow(1, 1, wire.RollbackSection{RolledBack: true, FenceTerm: 5, Position: after})
	p.pass(saveEvery)
	p.Take()

	p.receiveRollbackRow(1, 2, wire.RollbackSection{RolledBack: true, Position: latest})
	p.pass(ms)
	if p.Take().PeerPositions == nil {
		t.Error("the positions are not saved")
	}
}
