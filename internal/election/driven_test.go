package election

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// An election ends when the leader turns out to be alive. State, and with it
// raftdv_election_running, must say so, and the next election has a start of its own.
func TestElectionEndsWhenLeaderProvesAlive(t *testing.T) {
	b := steadyCluster(t, Observe, voters(1, 2, 3), 1, 2, 3)
	b.down[0] = true
	b.advance(100 * ms)
	b.down[0] = false
	work := func(d time.Duration) { // heartbeats, as raft makes them
		for range d / (100 * ms) {
			b.lead(1, 5)
			b.advance(100 * ms)
		}
	}
	work(time.Second)
	if !b.has(1, EventStarted) || b.arbiters[1].State().Suspects {
		t.Fatalf("no false alarm: %+v", b.out[1].Events)
	}
	if b.arbiters[1].State().Electing {
		t.Error("the leader was heard for a second, and an election is still said to be on")
	}
	b.out[1].Events = nil
	work(time.Minute)
	b.kill(0)
	b.advance(5 * ms)
	if !b.has(1, EventStarted) {
		t.Error("nobody is told that the second election began")
	}
	b.lead(2, 6)
	if e := b.event(1, EventElected); e.Took > 100*ms || e.Detection == 0 && e.Took == 0 {
		t.Errorf("an election of 5 ms is said to have taken %v, detected in %v", e.Took, e.Detection)
	}
}

// A row that goes to some members for another reason must not swallow the news that all wait for.
func TestRowSentToOnePeerDoesNotSuppressPublish(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	a := b.arbiters[1]
	a.Down(b.now, 1)
	a.Take()
	if v := a.Receive(b.now, msg(raftpb.MsgPreVote, 3, 2, 6)); v != Pass {
		t.Fatalf("verdict %v", v)
	}
	if a.Take().Publish { // the endorsement is published; publishing it at once would be as good
		return
	}
	a.AppendSection(nil) // an ack, to the leader of old
	grant := msg(raftpb.MsgPreVoteResp, 2, 3, 6)
	a.Sent(b.now, []*raftpb.Message{grant})
	if !a.lastSection.is(flagPledged) {
		t.Fatal("not bound")
	}
	if !a.Take().Publish {
		t.Error("nobody but the reader of the ack is told that this member's raft has a word out")
	}
}
