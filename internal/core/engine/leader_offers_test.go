package engine

import (
	"math"
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/network/reach"
)

// newLeader returns member 1 of three, which leads term 6 and has stored its first entry, at index 11.
func newLeader(t *testing.T) *testEngine {
	p := newFollower(t)
	p.appendEntry(entryOf6(11, 0), 10)
	return p
}

// appendEntry sends and stores an entry as the leader of term 6, whose commit index is commit.
func (p *testEngine) appendEntry(e *raftpb.Entry, commit uint64) {
	m := inTerm6(raftpb.MsgApp, commit)
	m.Entries = []*raftpb.Entry{e}
	p.send(m)
	p.Stored(p.now(), nil, m.Entries)
}

// respond passes a follower's response of term 6 to the engine.
func (p *testEngine) respond(typ raftpb.MessageType, from fabric.MemberID, index uint64) {
	p.t.Helper()
	m := message(typ, uint64(from), 1, index)
	m.Term = new(uint64(6))
	if !p.Receive(p.now(), from, m) {
		p.t.Fatalf("the engine did not pass %v to raft", m)
	}
}

func (p *testEngine) wantOffer(when string, want uint64) {
	p.t.Helper()
	if got := p.early().Committable; got != want {
		p.t.Errorf("%s, the leader offers index %d, want %d", when, got, want)
	}
}

func TestLeaderOffersTheWritesOfItsOwnClients(t *testing.T) {
	newLeader(t).wantOffer("although no follower has a client", 11)
}

// A forced new cluster would lose acknowledged writes if a leader offered more than MaxOffer.
func TestMaxOfferEqualsWhatLeaderOffers(t *testing.T) {
	for _, size := range []int{0, 100, maxEarlyBytes/4 - entryOverhead, maxEarlyBytes / 4, maxEarlyBytes} {
		p := newLeader(t)
		var uncommitted []*raftpb.Entry
		for index := uint64(12); index < 600; index++ {
			entry := entryOf6(index, size)
			uncommitted = append(uncommitted, entry)
			p.appendEntry(entry, 11)
		}

		offered := MaxOffer(uncommitted, nil)
		if want := maxEarlyBytes / (size + entryOverhead); len(offered) != want {
			t.Errorf("MaxOffer() has %d entries of %d bytes, want %d", len(offered), size, want)
		}
		p.wantOffer("with a long log", 11+uint64(len(offered)))
	}
}

func TestLeaderSendsNoExtraRowOverSaturatedLink(t *testing.T) {
	p := newLeader(t)
	p.router.Sample(p.at, 3, udp, reach.Sample{RTT: ms})
	p.router.Sample(p.at, 3, udp, reach.Sample{RTT: ms + saturatedDelay})
	p.published()

	p.appendEntry(entryOf6(12, 100), 11)
	if _, to := p.published(); !slices.Equal(to[udp], []fabric.MemberID{2}) {
		t.Errorf("the offer was sent to the members %v, want only 2", to[udp])
	}
}

func TestLeaderCommitsRestrictedEntryBeforeItOffersIt(t *testing.T) {
	p := newLeader(t)
	p.cfg.MayCommitEarly = func(e *raftpb.Entry) bool { return e.GetIndex() != 12 }

	p.appendEntry(entryOf6(12, 100), 11)
	p.appendEntry(entryOf6(13, 100), 11)
	p.wantOffer("before entry 12 is committed", 11)

	p.send(inTerm6(raftpb.MsgApp, 12))
	p.wantOffer("after entry 12 is committed", 13)
}

// If member 2 stopped after an offer, the leader's reads would wait until member 3 has caught up (invariant C5).
func TestLeaderOffersNothingWhileRespondingVoterLags(t *testing.T) {
	p := newLeader(t)

	// Member 3 is down while the commit index is sampled twice.
	for index := uint64(12); index <= 14; index++ {
		p.at += p.cfg.RaftTimeout
		p.respond(raftpb.MsgAppResp, 2, index-1)
		p.appendEntry(entryOf6(index, 100), index-1)
	}
	p.wantOffer("while member 3 is down", 14)

	p.respond(raftpb.MsgHeartbeatResp, 3, 0)
	p.appendEntry(entryOf6(15, 100), 13)
	p.wantOffer("while member 3 catches up", 0)
	if floor := p.Reads.Floor(); floor != 14 {
		t.Errorf("the floor is %d, want the last offer, 14", floor)
	}

	p.respond(raftpb.MsgAppResp, 3, 13)
	p.wantOffer("after member 3 has caught up", 15)
}

// A member that was switched to stock etcd responds before the leader has learned of its features.
func TestLeaderOffersNothingWhileVoterRespondsWithoutFabric(t *testing.T) {
	p := newLeader(t)
	p.Link(p.now(), 3, udp, false)
	p.Link(p.now(), 3, stream, false)
	p.wantOffer("while member 3 is down", 11)

	p.respond(raftpb.MsgAppResp, 3, 11)
	p.wantOffer("while member 3 responds", 0)
}

func TestMemberAppliesAheadOnlyWhatAllVotersMayCommitEarly(t *testing.T) {
	want := func(role string, p *testEngine, want uint64) {
		t.Helper()
		if got := p.Reads.AheadLimit(); got != want {
			t.Errorf("the limit of %s is %d, want %d", role, got, want)
		}
	}

	want("a follower", newFollower(t), math.MaxUint64)

	leader := newLeader(t)
	leader.appendEntry(entryOf6(12, 2*maxEarlyBytes), 11)
	leader.published()
	want("a leader that does not offer entry 12", leader, 11)

	mixed := newFollower(t)
	mixed.Handshake(mixed.now(), 3, 1, Features{})
	want("a member with a stock peer", mixed, 0)

	learner := newFollower(t)
	learner.Configured(learner.now(), election.Members{
		Voters:   []fabric.MemberID{2, 3},
		Learners: []fabric.MemberID{1},
		Applied:  10,
	})
	want("a learner", learner, 0)
}

func TestLeaderUsesQuorumReadsOnlyWhileItsRaftSends(t *testing.T) {
	p := newLeader(t)
	if r := p.Reads.Begin(p.now(), false); r.Question == 0 {
		t.Error("a client's read at a working leader asks no majority")
	}
	if r := p.Reads.Begin(p.now(), true); r.Question != 0 {
		t.Error("a read that tests leadership asks a majority")
	}

	p.at += p.cfg.RaftTimeout/4 + 1
	if r := p.Reads.Begin(p.now(), false); r.Question != 0 {
		t.Error("a client's read at a stuck leader asks a majority")
	}
}

func TestReadAlsoAsksRaftAtOnceIfVoterCannotAnswer(t *testing.T) {
	for role, p := range map[string]*testEngine{"leader": newLeader(t), "follower": newFollower(t)} {
		r := p.Reads.Begin(p.now(), false)
		if step := p.Reads.Step(p.now(), &r, 10); step.AskRaft {
			t.Errorf("the %s asks raft at once although all voters can answer", role)
		}

		p.Handshake(p.now(), 3, 1, Features{})
		r = p.Reads.Begin(p.now(), false)
		if step := p.Reads.Step(p.now(), &r, 10); r.Question == 0 || !step.AskRaft {
			t.Errorf("with a stock voter, the %s has question %d and step %+v, want a question and AskRaft", role, r.Question, step)
		}
	}
}

// The answer would otherwise wait for a row from the learner.
func TestOnlyVoterAsksRaft(t *testing.T) {
	p := newLeader(t)
	p.Configured(p.now(), election.Members{Voters: []fabric.MemberID{1}, Learners: []fabric.MemberID{2}, Applied: 10})

	if r := p.Reads.Begin(p.now(), false); r.Question != 0 {
		t.Error("the read asks a majority")
	}
}

func TestLeadersReadCoversItsOffersAndLaterTerms(t *testing.T) {
	tests := []struct {
		name   string
		answer wire.DiskLog
		want   uint64
	}{
		{name: "a follower has the whole log", answer: wire.DiskLog{Term: 6, First: 11, Index: 13}, want: 12},
		{name: "a follower understates its log", answer: wire.DiskLog{Term: 5, First: 1, Index: 1}, want: 12},
		{name: "a follower knows a later leader", answer: wire.DiskLog{Term: 7, First: 14, Index: 15}, want: 15},
	}

	for _, test := range tests {
		// The leader has committed entry 11 and offers entry 12, but not the large entry 13.
		p := newLeader(t)
		p.appendEntry(entryOf6(12, 100), 11)
		p.appendEntry(entryOf6(13, 2*maxEarlyBytes), 11)
		r := p.Reads.Begin(p.now(), false)
		p.published()

		got := p.receiveEarlyRow(2, 1, wire.EarlyCommitSection{
			Disk:      test.answer,
			PeerReads: []wire.ReadRequest{{Member: 1, Incarnation: 7, Seq: r.Question}},
		})
		if got.Index != test.want {
			t.Errorf("%s: the read waits for index %d, want %d", test.name, got.Index, test.want)
		}
	}
}
