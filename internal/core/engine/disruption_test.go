package engine

import (
	"math"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
)

func TestTermCeilingGrowsWithTime(t *testing.T) {
	for _, startTerm := range []uint64{5, 1 << 63} {
		e := newTestEngine(t, 1, nil, 2, 3)
		e.Position(startTerm, 5, 10)
		passes := func(from fabric.MemberID, term uint64) bool {
			return e.Receive(e.now(), from, newMessage(raftpb.MsgVote, uint64(from), 1, term, nil))
		}

		ceiling := max(startTerm, 1<<40) + uint64(e.at.Microseconds())
		if !passes(2, ceiling) {
			t.Errorf("the term %d at the ceiling was dropped", ceiling)
		}
		if passes(2, ceiling+1) || passes(stranger, math.MaxUint64) {
			t.Errorf("a term above the ceiling %d has passed", ceiling)
		}

		e.pass(ms)
		if !passes(2, ceiling+1) {
			t.Errorf("no election can follow the term %d", ceiling)
		}
	}
}

func TestTermCeilingAppliesToResponsesInRows(t *testing.T) {
	for term, want := range map[uint64]int{5: 1, math.MaxUint64: 0} {
		e := newTestEngine(t, 1, nil, 2, 3)
		writer := wire.NewRowWriter(2)
		writer.Note(newMessage(raftpb.MsgHeartbeatResp, 2, 1, term, nil))

		row := fabric.Row{Owner: 2, Incarnation: 1, Version: 1, Sections: writer.AppendSection(nil)}
		msgs, err := e.Row(e.now(), &row, udp, nil)
		if err != nil || len(msgs) != want {
			t.Errorf("term %d: got %d messages and the error %v, want %d messages", term, len(msgs), err, want)
		}
	}
}

// newArbitratedMember returns the engine of member 1 of three, which drops requests for transfers.
func newArbitratedMember(t *testing.T) *testEngine {
	e := newTestEngine(t, 1, func(c *Config) {
		c.Elections = &election.Config{Self: 1, PreVote: true}
		c.DropTransferRequests = true
	}, 2, 3)

	e.Position(claimedTerm-1, 1, 1)
	if err := e.SetMembers(e.now(), election.Members{Voters: []fabric.MemberID{1, 2, 3}}); err != nil {
		t.Fatal(err)
	}
	return e
}

func TestTransferRequestsAreDroppedAndCountAgainstTheirSender(t *testing.T) {
	const sender, successor = 2, 3
	e := newArbitratedMember(t)
	e.send(newMessage(raftpb.MsgHeartbeat, 1, sender, claimedTerm, nil))

	for range 5 {
		if e.Receive(e.now(), sender, newMessage(raftpb.MsgTransferLeader, successor, 1, claimedTerm, nil)) {
			t.Fatal("raft got the request")
		}
		e.pass(time.Second)
	}

	for _, p := range e.Arbiter().State().Peers {
		if reported := p.Disruptive != ""; reported != (p.ID == sender) {
			t.Errorf("member %s: reported = %t, want only member %d to be reported", p.ID, reported, sender)
		}
	}
}

// newFollowerOfHealthyLeader returns the engine of member 1, which follows member 2 in the term before claimedTerm.
func newFollowerOfHealthyLeader(t *testing.T) *testEngine {
	const leader = 2
	e := newArbitratedMember(t)
	e.SetMode(e.now(), election.On)

	// Both peers publish the same state as this member, so the leader is healthy.
	e.Receive(e.now(), leader, newMessage(raftpb.MsgHeartbeat, leader, 1, claimedTerm-1, nil))
	for _, id := range []fabric.MemberID{leader, 3} {
		row := fabric.Row{Owner: id, Incarnation: 1, Version: 1, Sections: e.Arbiter().AppendSection(nil)}
		if _, err := e.Row(e.now(), &row, udp, nil); err != nil {
			t.Fatal(err)
		}
	}
	return e
}

func TestUnknownSenderCannotRaiseTermWhileLeaderIsHealthy(t *testing.T) {
	e := newFollowerOfHealthyLeader(t)
	if e.claims(stranger, raftpb.MsgHeartbeat) {
		t.Error("raft got the heartbeat while the leader was healthy")
	}
	if !e.claims(stranger, raftpb.MsgPreVote) {
		t.Error("the pre-vote was dropped, so a removed member would not learn of its removal")
	}

	e.Gone(e.now(), 2)
	if !e.claims(stranger, raftpb.MsgHeartbeat) {
		t.Error("the heartbeat was dropped although the leader has exited")
	}
}

func TestHeldHeartbeatDoesNotReserveItsTerm(t *testing.T) {
	const leader, pretender = 2, 3
	e := newFollowerOfHealthyLeader(t)

	if e.claims(pretender, raftpb.MsgHeartbeat) {
		t.Fatal("raft got the pretender's heartbeat")
	}
	if !e.claims(leader, raftpb.MsgHeartbeat) {
		t.Error("the winner of the term is refused")
	}
	for _, released := range e.Take().Raft {
		t.Errorf("raft got %v afterwards", released.Message)
	}
}
