package engine

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

// commitEarlyAt2 lets member 2 commit a put of leader 1 early, while the leader hears nothing of it. It returns the
// put's index. change may modify the members first.
func commitEarlyAt2(t *testing.T, change func(leader, follower *earlyNode)) (*earlyCluster, uint64) {
	t.Helper()
	c := newEarlyCluster(t, 3)
	leader := c.lead(1, all)
	c.run(all)
	if change != nil {
		change(leader, c.nodes[2])
	}

	leader.dropsRows = true
	c.put(leader, "x")
	c.run(func(m *raftpb.Message) bool { return m.GetTo() == 2 })

	index := leader.applied + 1
	if c.nodes[2].applied != index {
		t.Fatalf("the follower has applied index %d, want %d", c.nodes[2].applied, index)
	}
	return c, index
}

func wantHeld(t *testing.T, n *earlyNode, index uint64, want bool) {
	t.Helper()
	if got := n.unannounced.Contains(index); got != want {
		t.Errorf("member %d holds the answer for index %d: %v, want %v (%+v)", n.id, index, got, want, n.unannounced)
	}
}

func TestAnswerWaitsForRaftsAnnouncement(t *testing.T) {
	c, index := commitEarlyAt2(t, nil)
	follower := c.nodes[2]
	wantHeld(t, follower, index-1, false)
	wantHeld(t, follower, index, true)

	// A leader that publishes no commit index is enough.
	c.alterSection = func(_ *earlyNode, s *wire.EarlyCommitSection) { s.Committed = 0 }
	c.nodes[1].dropsRows = false
	follower.outbox.rows.add(udp, 1)
	c.run(all)
	c.take(follower)
	wantHeld(t, follower, index, false)
}

func TestAnswerWaitsForNextLeader(t *testing.T) {
	for _, successor := range []uint64{2, 3} {
		c, index := commitEarlyAt2(t, nil)
		if successor == 3 {
			c.appendDirectly(1, 3, index)
		}
		c.crash(1)
		wantHeld(t, c.nodes[2], index, true)

		c.lead(successor, all)
		c.run(all)
		c.take(c.nodes[2])
		wantHeld(t, c.nodes[2], index, false)
	}
}

// appendDirectly gives the raft of member to the entry with the given index from the leader's log.
func (c *earlyCluster) appendDirectly(leader, to, index uint64) {
	entries, err := c.nodes[leader].disk.Entries(index-1, index+1, 1<<20)
	if err != nil {
		c.t.Fatal(err)
	}
	_ = c.nodes[to].rn.Step(&raftpb.Message{
		Type:    raftpb.MsgApp.Enum(),
		From:    &leader,
		To:      &to,
		Term:    entries[1].Term,
		LogTerm: entries[0].Term,
		Index:   entries[0].Index,
		Entries: entries[1:],
	})
}

func TestLeadersRowReleasesAnswerWithoutReady(t *testing.T) {
	c, index := commitEarlyAt2(t, nil)
	leader, follower := c.nodes[1], c.nodes[2]

	// The row must not claim more than the leader has stored.
	leader.Committed(leader.now(), index+5)
	leader.outbox.rows.add(udp, 2)
	c.rows()

	wantHeld(t, follower, index, false)
	if got := follower.unannounced.After; got != index {
		t.Errorf("the leader has announced index %d, want %d", got, index)
	}
}

// Raft ignores an early commit if it has entered a later term, of which the engine learns only after a sync.
func TestLeaderAnnouncesNoEarlyCommitThatRaftHasIgnored(t *testing.T) {
	c := newEarlyCluster(t, 3)
	leader := c.lead(1, all)
	c.run(all)

	c.put(leader, "x")
	c.work(leader)
	leader.Engine.early.commit = leader.applied + 1
	if got := leader.Engine.early.announcement(); got != leader.applied {
		t.Errorf("the leader announces index %d, want %d", got, leader.applied)
	}
}

func TestEarlyAnswersNeedFollowerAndLeader(t *testing.T) {
	for _, tc := range []struct{ follower, leader, held bool }{
		{follower: true, leader: true},
		{follower: true, held: true},
		{leader: true, held: true},
	} {
		c, index := commitEarlyAt2(t, func(_, follower *earlyNode) {
			follower.cfg.EarlyAnswers = tc.follower
			follower.peers.get(1).features.EarlyAnswers = tc.leader
		})
		wantHeld(t, c.nodes[2], index, tc.held)
	}
}

func TestCommitIsPublishedOnlyToFollowersThatWaitForIt(t *testing.T) {
	c := newEarlyCluster(t, 3)
	leader := c.lead(1, all)
	c.run(all)
	first := leader.applied + 1

	leader.cfg.ProposalID = func(e *raftpb.Entry) uint64 { return uint64(e.GetData()[0]) }
	leader.Retries.lead(leader.positions.leads)
	for i, proposer := range []fabric.MemberID{3, 1, 2} {
		m := attemptMessage(proposer, 1, leader.positions.leads, 1, &raftpb.Entry{Data: []byte{byte(i + 1)}})
		leader.Retries.watch(proposer, m)
		_ = leader.rn.Step(m)
	}
	c.work(leader)
	leader.published()

	for i, want := range [][]fabric.MemberID{{3}, nil, {2}} {
		leader.Committed(leader.now(), first+uint64(i))
		if _, to := leader.published(); !slices.Equal(to[udp], want) {
			t.Errorf("after the commit of put %d, the row goes to %v, want %v", i+1, to[udp], want)
		}
	}
}
