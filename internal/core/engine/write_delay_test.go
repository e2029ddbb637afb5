package engine

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
)

// A new process must delay its proposals until the leader knows its log position.
func TestFirstProposalWaitsUntilLeaderKnowsLog(t *testing.T) {
	msg := func(kind raftpb.MessageType, index uint64, reject bool) *raftpb.Message {
		m := message(kind, 1, 2, index)
		m.Reject = new(reject)
		return m
	}
	beat := func(commit uint64) *raftpb.Message {
		return &raftpb.Message{
			Type:   raftpb.MsgHeartbeat.Enum(),
			From:   new(uint64(2)),
			To:     new(uint64(1)),
			Term:   new(uint64(5)),
			Commit: new(commit),
		}
	}
	dropped := msg(raftpb.MsgAppResp, 7, false)
	dropped.To = nil
	for name, c := range map[string]struct {
		heard  *raftpb.Message
		sent   []*raftpb.Message
		passes bool
	}{
		"empty log": {beat(0), nil, false},
		"sent votes": {
			beat(0), []*raftpb.Message{msg(raftpb.MsgPreVoteResp, 0, false), msg(raftpb.MsgVoteResp, 0, false)}, false,
		},
		"rejected an append": {
			beat(0), []*raftpb.Message{msg(raftpb.MsgHeartbeatResp, 0, false), msg(raftpb.MsgAppResp, 7, true)}, false,
		},
		"notified an old leader of the term": {beat(0), []*raftpb.Message{msg(raftpb.MsgAppResp, 0, false)}, false},
		"ack without a destination":          {beat(0), []*raftpb.Message{dropped}, false},
		"accepted an append": {
			beat(0), []*raftpb.Message{msg(raftpb.MsgAppResp, 7, true), msg(raftpb.MsgAppResp, 7, false)}, true,
		},
		"became the leader":                    {beat(0), []*raftpb.Message{msg(raftpb.MsgApp, 7, false)}, true},
		"heartbeat with a commit index":        {beat(1), nil, true},
		"append received but not acknowledged": {msg(raftpb.MsgApp, 7, false), nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			for _, known := range []bool{true, false} { // The leader may not have been added as a peer yet.
				e := newTestEngine(t, 1, arbitrated)
				if known {
					e.meet(2)
				}
				e.Receive(e.now(), 2, c.heard)
				e.Send(e.now(), c.sent, nil)
				if got := e.WriteDelay.MayPropose(); got != c.passes {
					t.Errorf("MayPropose() = %v, want %v", got, c.passes)
				}
				e.pass(maxFirstAppend)
				e.Advance(e.now())
				if !e.WriteDelay.MayPropose() {
					t.Error("MayPropose() = false after maxFirstAppend")
				}
			}
		})
	}
}

// A proposal that is posted over rafthttp during the handshake may be refused, and the member would
// then serve no client for seven seconds.
func TestFirstProposalWaitsForConnectionToLeader(t *testing.T) {
	for name, end := range map[string]func(e *testEngine){
		"a fabric comes up":          func(e *testEngine) { e.Link(e.now(), 2, stream, true) },
		"the leader runs stock etcd": func(e *testEngine) { e.Handshake(e.now(), 2, 0, Features{}) },
		"no fabric comes up":         func(e *testEngine) { e.pass(maxFirstLink); e.Advance(e.now()) },
	} {
		e := newTestEngine(t, 1, arbitrated)
		e.AddPeer(e.now(), 2, false)
		e.Handshake(e.now(), 2, 1, Features{Native: true})
		e.send(message(raftpb.MsgAppResp, 1, 2, 7))
		if e.WriteDelay.MayPropose() {
			t.Errorf("%s: MayPropose() = true during the handshake", name)
		}
		if end(e); !e.WriteDelay.MayPropose() {
			t.Errorf("%s: MayPropose() = false, want true", name)
		}
	}
}

// The only voter has no leader to wait for. An engine without the arbiter does not
// wait either, because it does not know the voters.
func TestSoleVoterProposesImmediately(t *testing.T) {
	for name, c := range map[string]struct {
		voters []fabric.MemberID
		passes bool
	}{
		"the only voter":       {[]fabric.MemberID{1}, true},
		"one of two voters":    {[]fabric.MemberID{1, 2}, false},
		"a learner":            {[]fabric.MemberID{2}, false},
		"voters not known yet": {nil, false},
	} {
		e := newTestEngine(t, 1, arbitrated)
		if err := e.SetMembers(e.now(), election.Members{Voters: c.voters, Learners: []fabric.MemberID{9}}); err != nil {
			t.Fatal(err)
		}
		if got := e.WriteDelay.MayPropose(); got != c.passes {
			t.Errorf("%s: MayPropose() = %v, want %v", name, got, c.passes)
		}
	}
	if e := newTestEngine(t, 1, nil); !e.WriteDelay.MayPropose() {
		t.Error("MayPropose() = false without an arbiter")
	}
}

// After a stall, proposals must wait as long as the stall lasted, up to maxCatchUp. Short delays
// must not count as stalls.
func TestProposalsAreDelayedAfterStall(t *testing.T) {
	for name, c := range map[string]struct{ late, wait time.Duration }{
		"on time": {-ms, 0}, "slightly late": {stallThreshold / 2, 0}, "short stall": {stallThreshold + 10*ms, stallThreshold + 10*ms},
		"long stall": {time.Minute, maxCatchUp},
	} {
		for _, peers := range [][]fabric.MemberID{{2, 3}, nil} {
			e := newTestEngine(t, 1, arbitrated, peers...)
			e.elect(1, 2, 3)
			e.pass(time.Second)
			e.at = e.Arbiter().Deadline() + c.late
			want := c.wait
			if peers == nil { // A member without peers cannot be replaced.
				want = 0
			}
			for range 2 { // The delay must persist after the next Advance.
				if wait := max(e.WriteDelay.CaughtUp(e.now())-e.at, 0); wait != want {
					t.Errorf("%s, %d peers: proposals wait for %v, want %v", name, len(peers), wait, want)
				}
				e.Advance(e.now())
			}
		}
	}
}

func TestStallThatPeersTolerateDelaysNoProposalThatCanBeRetried(t *testing.T) {
	for _, c := range []struct {
		name       string
		retries    bool
		late, want time.Duration
	}{
		{name: "tolerated stall", retries: true, late: 599 * ms, want: 0},
		{name: "longer stall", retries: true, late: 600 * ms, want: maxCatchUp},
		{name: "no retries", late: 100 * ms, want: maxCatchUp},
	} {
		t.Run(c.name, func(t *testing.T) {
			e := newTestEngine(t, 1, func(cfg *Config) {
				arbitrated(cfg)
				cfg.Elections.LeaderTimeout = 900 * ms
				if c.retries {
					cfg.ProposalID = func(*raftpb.Entry) uint64 { return 1 }
				}
			}, 2, 3)
			e.elect(1, 2, 3)
			e.pass(time.Second)

			e.at = e.Arbiter().Deadline() + c.late
			if wait := max(e.WriteDelay.CaughtUp(e.now())-e.at, 0); wait != c.want {
				t.Errorf("proposals wait for %v, want %v", wait, c.want)
			}
			if grace := e.stall.caughtUpAt - e.at; grace != maxCatchUp {
				t.Errorf("ordered delivery gets %v to catch up, want %v", grace, maxCatchUp)
			}
		})
	}
}
