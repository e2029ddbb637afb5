package engine

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// entryWithID returns an entry whose only data byte is its ID. The tests also pass that ID as the
// tag to Propose.
func entryWithID(id byte, term uint64) *raftpb.Entry {
	return &raftpb.Entry{Term: &term, Data: []byte{id}}
}

// newAttemptEngine returns the engine of member self in a cluster of members 1 to 3, whose leader
// is member 1 in term 5.
func newAttemptEngine(t *testing.T, self fabric.MemberID) *testEngine {
	peers := slices.DeleteFunc([]fabric.MemberID{1, 2, 3}, func(id fabric.MemberID) bool { return id == self })
	p := newTestEngine(t, self, func(c *Config) {
		c.ProposalID = func(e *raftpb.Entry) uint64 { return uint64(e.Data[0]) }
	}, peers...)
	for _, id := range peers {
		p.Handshake(p.now(), id, 1, Features{Native: true, Attempts: true})
	}
	p.follows(1, 5)
	return p
}

func (p *testEngine) follows(leader, term uint64) {
	p.Retries.Ready(p.now(), &raft.Ready{SoftState: &raft.SoftState{Lead: leader}, HardState: &raftpb.HardState{Term: &term}})
}

func (p *testEngine) commits(entries ...*raftpb.Entry) {
	p.Retries.Ready(p.now(), &raft.Ready{CommittedEntries: entries})
}

func (p *testEngine) idleReadys(n int) {
	for range n {
		p.Retries.Ready(p.now(), new(raft.Ready))
	}
}

// attempt makes one retryable proposal of an entry and returns the message for the leader, if any.
func (p *testEngine) attempt(id byte) *raftpb.Message {
	p.t.Helper()
	own, frames, bound := p.Propose(p.now(), entryWithID(id, 0), p.at+7*time.Second, id, nil)
	if !bound {
		p.t.Fatalf("proposal %d was not restricted to one term, so it cannot be retried", id)
	}
	if len(frames) > 0 {
		return frames[0].M
	}
	return own
}

func (p *testEngine) expectLost(when string, want ...LostAttempt) {
	p.t.Helper()
	if got := p.Take().Lost; !slices.Equal(got, want) {
		p.t.Errorf("%s: the lost attempts are %v, want %v", when, got, want)
	}
}

func TestProposalIsNotRetryableOnlyWhileLeaderIsHeardWithoutRoute(t *testing.T) {
	const leader = 1
	p := newAttemptEngine(t, 2)
	p.cfg.Fallback = true
	heartbeat := &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(leader)), Term: new(uint64(5))}
	expect := func(when string, want bool) {
		t.Helper()
		if got := p.Retries.canBindToTerm(); got != want {
			t.Errorf("%s: a proposal is retryable: %v, want %v", when, got, want)
		}
	}
	setLinks := func(up bool) {
		for port := range p.cfg.Ports {
			p.Link(p.now(), leader, port, up)
		}
	}

	setLinks(false)
	expect("without a route", true)
	p.Receive(p.now(), leader, heartbeat)
	expect("after a heartbeat without a route", false)
	p.Gone(p.now(), leader)
	expect("after the leader's exit", true)

	p.Receive(p.now(), leader, heartbeat)
	setLinks(true)
	expect("with a new route", true)
}

func TestProposalIsReportedLostOnlyWhenALaterTermCommitsWithoutIt(t *testing.T) {
	p := newAttemptEngine(t, 2)
	if m := p.attempt(1); m.GetTo() != 1 || m.GetTerm() != 5 {
		t.Fatalf("the attempt is %v, want one for member 1 in term 5", m)
	}
	p.attempt(2)
	p.attempt(3)
	p.follows(3, 6)
	p.attempt(4)
	p.commits(entryWithID(1, 5))
	p.expectLost("before the new leader commits an entry of its own term")
	p.commits(entryWithID(2, 5), entryWithID(0, 6))
	p.expectLost("after the new leader commits its first entry", LostAttempt{byte(3), RetryTermEnded})
}

func TestProposalThatMayBeInASnapshotIsNeverReportedLost(t *testing.T) {
	p := newAttemptEngine(t, 2)
	p.attempt(1)
	p.follows(3, 6)
	p.attempt(2)
	p.Retries.Ready(p.now(), &raft.Ready{
		Snapshot: &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(90)), Term: new(uint64(5))}},
	})
	p.commits(entryWithID(0, 7))
	p.expectLost("after a snapshot of term 5", LostAttempt{byte(2), RetryTermEnded})
}

func TestProposalIsHeldWhileRaftHasNoLeader(t *testing.T) {
	p := newAttemptEngine(t, 2)
	p.follows(raft.None, 5)
	if m := p.attempt(1); m != nil {
		t.Errorf("%v was sent although there is no leader", m)
	}
	p.follows(raft.None, 5)
	p.expectLost("without a leader")
	p.at += 8 * time.Second
	p.idleReadys(1)
	p.expectLost("after the attempt has expired", LostAttempt{byte(1), RetryNotSent})
	p.attempt(1)
	p.follows(1, 5)
	p.expectLost("after the same leader has returned", LostAttempt{byte(1), RetryNotSent})
}

func TestExpiredProposalIsNotReportedLost(t *testing.T) {
	p := newAttemptEngine(t, 2)
	p.attempt(1)
	p.at += 8 * time.Second
	p.idleReadys(1)
	p.commits(entryWithID(0, 6))
	p.expectLost("after the deadline")
}

func TestProposalIsNotRetryableIfLeaderRunsStockEtcd(t *testing.T) {
	p := newAttemptEngine(t, 2)
	p.Handshake(p.now(), 1, 2, Features{})
	if _, frames, bound := p.Propose(p.now(), entryWithID(1, 0), time.Hour, nil, nil); bound || len(frames) > 0 {
		t.Errorf("Propose() returned bound = %v and frames %v, want false and none", bound, frames)
	}
}

func TestProposalForRemovedLeaderIsReportedLostInNextTerm(t *testing.T) {
	p := newAttemptEngine(t, 2)
	p.RemovePeer(p.now(), 1)
	p.attempt(1)
	p.commits(entryWithID(0, 6))
	p.expectLost("after the next term has begun", LostAttempt{byte(1), RetryTermEnded})
}

func TestRetryableProposalIsAcceptedOnlyByLeaderOfItsTerm(t *testing.T) {
	leader, follower := newAttemptEngine(t, 1), newAttemptEngine(t, 3)
	for term, want := range map[uint64]bool{4: false, 5: true, 6: false} {
		if got := leader.Receive(leader.now(), 2, attemptMessage(2, 1, term, 1, entryWithID(1, 0))); got != want {
			t.Errorf("Receive(attempt of term %d) at the leader of term 5 = %v, want %v", term, got, want)
		}
	}
	if follower.Receive(follower.now(), 2, attemptMessage(2, 3, 5, 1, entryWithID(1, 0))) {
		t.Error("a follower passed a retryable proposal to raft, which would panic")
	}
	// A new leader sends messages before its Ready is stored, so retryable proposals may arrive
	// before Ready is called.
	heartbeat := message(raftpb.MsgHeartbeat, 3, 2, 0)
	heartbeat.Term = new(uint64(6))
	follower.send(heartbeat)
	if !follower.Receive(follower.now(), 2, attemptMessage(2, 3, 6, 1, entryWithID(1, 0))) {
		t.Error("a leader that has not stored its Ready yet discarded a retryable proposal")
	}
}

func TestLeaderReportsDroppedProposalOnlyWhenCertain(t *testing.T) {
	for name, c := range map[string]struct {
		then     func(leader *testEngine, m *raftpb.Message)
		reported bool
	}{
		"entry missing from two Readys": {func(l *testEngine, m *raftpb.Message) { l.Retries.Stepped(m); l.idleReadys(2) }, true},
		"raft replaced the entry in the message": {func(l *testEngine, m *raftpb.Message) {
			m.Entries[0] = new(raftpb.Entry)
			l.Retries.Stepped(m)
			l.idleReadys(2)
		}, true},
		"entry missing from one Ready": {func(l *testEngine, m *raftpb.Message) { l.Retries.Stepped(m); l.idleReadys(1) }, false},
		"Stepped not called yet":       {func(l *testEngine, _ *raftpb.Message) { l.idleReadys(5) }, false},
		"a later term has begun": {
			func(l *testEngine, m *raftpb.Message) { l.Retries.Stepped(m); l.follows(3, 6); l.idleReadys(5) }, false,
		},
		"entry stored before Stepped": {func(l *testEngine, m *raftpb.Message) {
			l.Retries.Ready(l.now(), &raft.Ready{Entries: m.Entries})
			l.Retries.Stepped(m)
			l.idleReadys(5)
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			leader, follower := newAttemptEngine(t, 1), newAttemptEngine(t, 2)
			var want []LostAttempt
			if c.reported {
				want = append(want, LostAttempt{byte(1), RetryDropped})
			}
			m := follower.attempt(1)
			leader.Receive(leader.now(), 2, m)
			c.then(leader, m)
			for _, f := range leader.resent() {
				if len(f.M.Entries[0].Data) > 0 {
					t.Error("the report carries the entry's data")
				}
				follower.Returned(follower.now(), 1, f.M, 0)
			}
			follower.expectLost("at the follower", want...)

			leader = newAttemptEngine(t, 1)
			c.then(leader, leader.attempt(1))
			leader.expectLost("at the leader", want...)
		})
	}
}

func TestDuplicateDropReportDoesNotAffectRetriedProposal(t *testing.T) {
	p := newAttemptEngine(t, 2)
	first := p.attempt(1)
	p.Returned(p.now(), 1, first, time.Hour)
	p.expectLost("after the report", LostAttempt{byte(1), RetryDropped})
	p.attempt(1)
	p.Returned(p.now(), 1, first, time.Hour)
	p.expectLost("after a duplicate report")
	if p.pass(time.Second); len(p.resent()) > 0 {
		t.Error("a proposal that the leader sent back was resent in addition to its retry")
	}
}

func TestDropReportForEarlierIncarnationCausesNoRetry(t *testing.T) {
	p := newAttemptEngine(t, 2)
	dropped := p.attempt(1)

	// The member restarts, and proposes the same entry in the same term.
	p.cfg.Incarnation++
	p.Retries = newRetries(p.Retries.env)
	p.follows(1, 5)
	current := p.attempt(1)

	p.Returned(p.now(), 1, dropped, time.Hour)
	p.expectLost("after the report for the earlier incarnation")
	p.Returned(p.now(), 1, current, time.Hour)
	p.expectLost("after its own report", LostAttempt{Tag: byte(1), Reason: RetryDropped})
}

func TestAttemptMessageAllocatesOnce(t *testing.T) {
	entry := entryWithID(1, 0)
	var m *raftpb.Message
	allocs := testing.AllocsPerRun(10, func() { m = attemptMessage(2, 1, 5, 9, entry) })
	if allocs != 1 || !IsAttempt(m) {
		t.Errorf("%v allocations for the message %v, want 1 for an attempt", allocs, m)
	}
}
