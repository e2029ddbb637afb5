package election

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// A leader that can send but not receive keeps sending appends while it is being replaced. Messages
// reach raft on different goroutines, so an append that is let through right after the vote request
// can overtake it. The voter's log would then be longer than the candidate's.
func TestOldLeadersAppendsStayHeldUntilElectionEnds(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	b.kill(0)
	b.advance(2 * ms)
	voter := b.arbiters[2]
	if got := voter.Receive(b.now, appendMsg(1, 3, 5, 5, 10, 5)); got != Hold {
		t.Fatalf("an append after the endorsement got verdict %v, want it held", got)
	}
	vote := msg(raftpb.MsgVote, 2, 3, 6)
	vote.Context = []byte("CampaignTransfer")
	if got := voter.Receive(b.now, vote); got != Pass {
		t.Fatalf("the nominee's vote request got verdict %v, want it passed", got)
	}
	voter.Receive(b.now, appendMsg(1, 3, 5, 5, 11, 5))
	if held := voter.State().Held; held != 2 {
		t.Errorf("%d appends are held after the vote request, want 2", held)
	}
	b.lead(2, 6)
	b.advance(2 * voter.cfg.attemptTimeout())
	if held := voter.State().Held; held != 0 {
		t.Errorf("%d appends are held after the election, want none", held)
	}
}

// Raft's quorum check makes a leader step down without a message. Its rows continue, so its followers have
// no other reason to suspect it.
func TestLeaderThatStepsDownIsReplacedAtOnce(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)

	// The same Ready may hold messages from before it stepped down.
	b.arbiters[0].NotLeading(b.now)
	b.arbiters[0].Sent(b.now, []*raftpb.Message{msg(raftpb.MsgHeartbeat, 1, 2, 5)})
	b.advance(10 * ms)

	if !b.has(1, EventStarted) || !b.has(2, EventStarted) {
		t.Error("the followers have started no election")
	}
}
