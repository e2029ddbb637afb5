package multiraft

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

func TestDelayedAppendDoesNotPassForReturnOfStrandedLeader(t *testing.T) {
	c := newCluster(t, 0)
	for _, id := range hostIDs {
		c.add(id, 1, storeAt(1, 1, 2, 3, 4, 5))
	}
	c.run(2 * time.Second)
	leader, follower := c.roles(1)

	var late []Frame
	c.drop = func(_ fabric.MemberID, f Frame) bool {
		delayed := f.To == follower && f.Lane == fabric.LaneAppend
		if delayed {
			late = append(late, f)
		}
		return delayed
	}
	c.propose(leader, 1, "x")
	c.run(0)
	c.hosts[6-leader-follower].down = true
	c.run(2 * time.Second)

	c.must(c.hosts[follower].Receive(c.now, leader, late[0].Body))
	c.run(2 * time.Second)
	if s, _ := c.hosts[follower].Status(1); s.Lead != raft.None || c.hosts[follower].Awake(1) {
		t.Errorf("the follower names the leader %x, and awake is %v; want neither", s.Lead, c.hosts[follower].Awake(1))
	}
}

func TestLeadersAppendRefutesEarlierExclusions(t *testing.T) {
	for index, want := range map[uint64]bool{11: false, 12: true} {
		c := newCluster(t, 1)
		leader, follower := c.roles(1)
		h := c.hosts[follower]
		g := h.byID[1]

		// The replica is far behind, and rejects the append.
		m := c.messageTo(follower, leader, raftpb.MsgApp)
		m.Index = new(uint64(12))
		m.LogTerm = m.Term
		m.Commit = m.Index
		c.must(h.step(g, leader, m))
		h.PeerExited(c.now, leader)

		h.receiveExclusion(g, 6-leader-follower, position{term: g.term, index: index})
		if got := g.isRemoved(); got != want {
			t.Errorf("after a commit index of 12 and an exclusion at %d, removed is %v, want %v", index, got, want)
		}
	}
}

func TestShortElectionCostsNoBatchForLostLeader(t *testing.T) {
	c := newCluster(t, 1)
	leader, follower := c.roles(1)
	h := c.hosts[follower]
	h.PeerExited(c.now, leader)
	if batch := h.Ready(c.now); batch != nil {
		t.Errorf("the follower has the batch %+v before the election has begun", batch)
	}
}

// The replica was removed and added again while its host was down. The third host has applied only the
// removal, and the leader's heartbeat carries no commit index for a new member.
func TestLaggingPeerDoesNotRemoveReplicaThatHasLeader(t *testing.T) {
	c := newCluster(t, 1)
	leader, follower := c.roles(1)
	h := c.hosts[follower]
	g := h.byID[1]

	c.must(h.step(g, leader, c.messageTo(follower, leader, raftpb.MsgHeartbeat)))
	exclusion := appendUvarints(nil, g.term, g.commit+1)
	c.must(h.receiveRecord(g, h.peer(6-leader-follower), kindExclusion, exclusion))
	c.run(time.Second)
	if h.removed {
		t.Error("the replica was told of its removal, although its leader sends to it")
	}
}

func TestRemovalIsNotReportedIfReplicaReturnsDuringSlowBatch(t *testing.T) {
	for _, returns := range []bool{true, false} {
		c := newCluster(t, 1)
		leader, follower := c.roles(1)
		h := c.hosts[follower]
		h.batchTime = time.Second
		c.propose(leader, 1, "x")
		c.run(0)

		c.must(c.change(leader, raftpb.ConfChangeRemoveNode, uint64(follower)))
		c.run(300 * time.Millisecond)
		if !h.byID[1].isRemoved() || h.removed {
			t.Fatal("the removal does not wait for the batch")
		}
		if returns {
			c.must(c.change(leader, raftpb.ConfChangeAddLearnerNode, uint64(follower)))
		}

		c.run(5 * time.Second)
		if h.removed == returns {
			t.Errorf("the replica is a member: %v, but was told of its removal: %v", returns, h.removed)
		}
	}
}
