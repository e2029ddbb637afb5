package engine

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/election"
)

// What a new process proposes waits until the leader knows its log.
func TestFirstProposalWaitsUntilLeaderKnowsLog(t *testing.T) {
	msg := func(kind raftpb.MessageType, index uint64, reject bool) *raftpb.Message {
		m := message(kind, 1, 2, index)
		m.Reject = new(reject)
		return m
	}
	beat := func(commit uint64) *raftpb.Message {
		return &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: new(uint64(5)), Commit: new(commit)}
	}
	dropped := msg(raftpb.MsgAppResp, 7, false)
	dropped.To = nil
	for name, c := range map[string]struct {
		heard  *raftpb.Message
		sent   []*raftpb.Message
		passes bool
	}{
		"it has no log":              {beat(0), nil, false},
		"it votes":                   {beat(0), []*raftpb.Message{msg(raftpb.MsgPreVoteResp, 0, false), msg(raftpb.MsgVoteResp, 0, false)}, false},
		"its log is to be mended":    {beat(0), []*raftpb.Message{msg(raftpb.MsgHeartbeatResp, 0, false), msg(raftpb.MsgAppResp, 7, true)}, false},
		"who led is told the term":   {beat(0), []*raftpb.Message{msg(raftpb.MsgAppResp, 0, false)}, false},
		"the answer goes nowhere":    {beat(0), []*raftpb.Message{dropped}, false},
		"an append is taken":         {beat(0), []*raftpb.Message{msg(raftpb.MsgAppResp, 7, true), msg(raftpb.MsgAppResp, 7, false)}, true},
		"it leads":                   {beat(0), []*raftpb.Message{msg(raftpb.MsgApp, 7, false)}, true},
		"the leader knows its log":   {beat(1), nil, true},
		"an append has only arrived": {msg(raftpb.MsgApp, 7, false), nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			for _, known := range []bool{true, false} { // the leader may be no peer yet
				e := newTestEngine(t, 1, arbitrated)
				if known {
					e.meet(2)
				}
				e.Receive(e.now(), 2, c.heard)
				e.Send(e.now(), c.sent, nil)
				if got := e.MayPropose(); got != c.passes {
					t.Errorf("a proposal passes: %v, want %v", got, c.passes)
				}
				if e.pass(maxFirstAppend); !e.MayPropose() {
					t.Error("it waits for ever")
				}
			}
		})
	}
}

// TestFirstProposalWaitsForAFabricToTheLeader: a proposal that is posted by rafthttp during the
// handshake may be refused, and the member would serve no client for seven seconds.
func TestFirstProposalWaitsForAFabricToTheLeader(t *testing.T) {
	for name, end := range map[string]func(e *testEngine){
		"a fabric comes up":   func(e *testEngine) { e.Link(e.now(), 2, stream, true) },
		"the leader is stock": func(e *testEngine) { e.Met(e.now(), 2, 0, Features{}) },
		"no fabric comes up":  func(e *testEngine) { e.pass(maxFirstLink); e.Advance(e.now()) },
	} {
		e := newTestEngine(t, 1, arbitrated)
		e.AddPeer(e.now(), 2, false)
		e.Met(e.now(), 2, 1, Features{Proposals: true})
		e.send(message(raftpb.MsgAppResp, 1, 2, 7))
		if e.MayPropose() {
			t.Errorf("%s: a proposal passes during the handshake", name)
		}
		if end(e); !e.MayPropose() {
			t.Errorf("%s: a proposal still waits", name)
		}
	}
}

// Who votes alone waits for nobody: there is no leader whose appends it could accept. Neither does who is not told who votes.
func TestSoleVoterProposesImmediately(t *testing.T) {
	for name, c := range map[string]struct {
		voters []fabric.MemberID
		passes bool
	}{
		"the only voter": {[]fabric.MemberID{1}, true}, "one of two": {[]fabric.MemberID{1, 2}, false}, "a learner": {[]fabric.MemberID{2}, false}, "not known yet": {nil, false},
	} {
		e := newTestEngine(t, 1, arbitrated)
		if err := e.SetMembers(e.now(), election.Members{Voters: c.voters, Learners: []fabric.MemberID{9}}); err != nil {
			t.Fatal(err)
		}
		if got := e.MayPropose(); got != c.passes {
			t.Errorf("%s: it passes: %v, want %v", name, got, c.passes)
		}
	}
	if e := newTestEngine(t, 1, nil); !e.MayPropose() {
		t.Error("nobody says who votes, and it waits")
	}
}

// TestProposalsAreDelayedAfterStall: proposals wait after this process stood still, for as long as it did, at most
// for maxCatchUp, and not without need.
func TestProposalsAreDelayedAfterStall(t *testing.T) {
	for name, c := range map[string]struct{ late, wait time.Duration }{
		"in time": {-ms, 0}, "a little late": {stallThreshold / 2, 0}, "a pause": {stallThreshold + 10*ms, stallThreshold + 10*ms},
		"a long one": {time.Minute, maxCatchUp},
	} {
		for _, peers := range [][]fabric.MemberID{{2, 3}, nil} {
			e := newTestEngine(t, 1, arbitrated, peers...)
			e.elect(1, 2, 3)
			e.pass(time.Second)
			e.at = e.Arbiter().Deadline() + c.late
			want := c.wait
			if peers == nil { // nobody else can lead
				want = 0
			}
			for range 2 { // the first word of it counts
				if wait := max(e.CaughtUp(e.now())-e.at, 0); wait != want {
					t.Errorf("%s, %d peers: proposals wait for %v, want %v", name, len(peers), wait, want)
				}
				e.Advance(e.now())
			}
		}
	}
}
