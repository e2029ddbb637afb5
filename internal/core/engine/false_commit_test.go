package engine

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/wire"
)

// flipped is the commit index 38 with one wrong bit.
const flipped = 38 | 1<<20

// newQueryingFollower starts member 3 at the position after, with the peers 1 and 2.
func newQueryingFollower(t *testing.T) *testEngine {
	t.Helper()
	p := newTestEngine(t, 3, func(c *Config) {
		arbitrated(c)
		c.RollbackDetection = true
		c.RaftTimeout = electionTimeout
		c.EarlyCommit = true
	})
	p.Position(after.Term, after.LastTerm, after.LastIndex)
	for _, id := range []fabric.MemberID{1, 2} {
		p.meet(id)
		p.Handshake(p.now(), id, 1, Features{Rows: true, Native: true, Rollback: true})
	}
	p.elect(1, 2, 3)
	p.Take()
	return p
}

func isFatal(e RollbackEvent) bool { return e.Kind == RollbackFatal }

func blames(out Output, id fabric.MemberID) bool {
	return slices.ContainsFunc(out.Findings, func(f audit.Finding) bool {
		return f.Verdict == audit.FalseCommit && f.Member == id
	})
}

func TestCommitIndexBeyondLogIsBlamedOnLeaderOnlyIfRollbackIsRuledOut(t *testing.T) {
	// Both peers have the log before. They remember this member at the position past.
	answer := func(p *testEngine, past wire.LogPosition) {
		p.receiveAnswer(1, before, past)
		p.receiveAnswer(2, before, past)
	}
	stockLeader := func(p *testEngine) {
		p.Handshake(p.now(), 1, 0, Features{})
		p.receiveAnswer(2, before, after)
	}

	for _, c := range []struct {
		name         string
		prepare      func(*testEngine)
		from         uint64
		term, commit uint64
		leaderBlamed bool
	}{
		{
			name:    "the member has acknowledged an append of this term",
			prepare: func(p *testEngine) { answer(p, after); p.send(accept(1, 5, 38)) },
			from:    1, term: 5, commit: 39, leaderBlamed: true,
		},
		{
			name:    "the member has acknowledged an append of a stock leader",
			prepare: func(p *testEngine) { stockLeader(p); p.send(accept(1, 5, 38)) },
			from:    1, term: 5, commit: flipped, leaderBlamed: true,
		},
		{
			name:    "the index lies beyond the leader's own log",
			prepare: func(p *testEngine) { answer(p, after) },
			from:    1, term: 5, commit: flipped, leaderBlamed: true,
		},
		{
			name:    "the leader was elected after the restart",
			prepare: func(p *testEngine) { answer(p, after) },
			from:    2, term: 6, commit: 39, leaderBlamed: true,
		},
		{
			name:    "an unknown sender claims a term that began after the restart",
			prepare: func(p *testEngine) { answer(p, after) },
			from:    9, term: 6, commit: 39, leaderBlamed: true,
		},
		{
			name:    "the peers remember a longer log",
			prepare: func(p *testEngine) { answer(p, before) },
			from:    1, term: 5, commit: 139,
		},
		{
			name:    "the peers remember a longer log, and a delayed append was acknowledged",
			prepare: func(p *testEngine) { answer(p, before); p.send(accept(1, 5, 38)) },
			from:    1, term: 5, commit: 139,
		},
		{
			name:    "the leader may have received acks that it does not remember",
			prepare: func(p *testEngine) { answer(p, after) },
			from:    1, term: 5, commit: 139,
		},
		{
			name:    "a stock leader has received no ack from this process",
			prepare: stockLeader,
			from:    1, term: 5, commit: 139,
		},
		{
			name:    "the member has acknowledged only an append of an earlier term",
			prepare: func(p *testEngine) { stockLeader(p); p.send(accept(2, 5, 38)) },
			from:    1, term: 6, commit: 139,
		},
	} {
		p := newQueryingFollower(t)
		c.prepare(p)
		p.Take()

		beat := newMessage(raftpb.MsgHeartbeat, c.from, 3, c.term, func(m *raftpb.Message) { m.Commit = &c.commit })
		delivered := p.delivers(beat)
		out := p.Take()

		if got := blames(out, fabric.MemberID(c.from)); got != c.leaderBlamed {
			t.Errorf("%s: leader blamed = %v, want %v", c.name, got, c.leaderBlamed)
		}
		wantExit := !c.leaderBlamed
		if got := slices.ContainsFunc(out.Rollbacks, isFatal); got != wantExit {
			t.Errorf("%s: member exits = %v, want %v", c.name, got, wantExit)
		}
		if !c.leaderBlamed {
			continue
		}

		// The end of the log would be a guess, because its last entries may not be committed.
		early := p.Engine.early.commit
		if !delivered || beat.GetCommit() != 0 || early != 0 {
			t.Errorf("%s: delivered = %v with the commit index %d, and early commit knows %d; "+
				"want a delivery without an index", c.name, delivered, beat.GetCommit(), early)
		}
		if p.Rollback.Detected() {
			t.Errorf("%s: the member considers itself rolled back", c.name)
		}
	}
}

func TestFalseCommitIndexDuringStartupQueryWaitsForLeadersAnswer(t *testing.T) {
	p := newQueryingFollower(t)
	if p.delivers(commitUpTo(5, flipped)) {
		t.Error("the heartbeat reached raft")
	}
	if out := p.Take(); len(out.Findings)+len(out.Rollbacks) > 0 {
		t.Errorf("got %+v and %+v before the leader has answered, want nothing", out.Findings, out.Rollbacks)
	}

	p.receiveAnswer(1, before, after)
	if out := p.Take(); !blames(out, 1) || len(out.Rollbacks) > 0 {
		t.Errorf("got %+v and %+v, want only a finding against the leader", out.Findings, out.Rollbacks)
	}
}

func TestOldHeartbeatWithIndexBeyondLogCommitsNothing(t *testing.T) {
	p := newQueryingFollower(t)
	beat := commitUpTo(4, flipped)
	if !p.admit(beat) || beat.GetCommit() != 0 {
		t.Errorf("the heartbeat has the commit index %d, want it admitted with 0", beat.GetCommit())
	}
}

// A starting member of etcd serves no client until its first proposal is committed.
func TestMemberThatStartsUnderFalseCommitIndexMayPropose(t *testing.T) {
	p := newQueryingFollower(t)
	p.receiveAnswer(1, before, after)
	p.receiveAnswer(2, before, after)
	if p.WriteDelay.MayPropose() {
		t.Fatal("the member may propose before it has heard from the leader")
	}

	p.delivers(commitUpTo(5, flipped))
	if !p.WriteDelay.MayPropose() {
		t.Error("the member may not propose after the leader's heartbeat")
	}
}
