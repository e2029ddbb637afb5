package groups

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

func TestLeaderForgetsWhatADeletedReplicaAcknowledged(t *testing.T) {
	c := newCluster(t, 1)
	leader, follower := c.roles(1)
	h := c.hosts[follower]
	c.must(h.RemoveGroup(c.now, 1))
	h.stores[1] = raft.NewMemoryStorage()
	c.must(h.AddGroup(c.now, 1, raft.Config{Storage: h.stores[1], Logger: quiet}))
	c.propose(leader, 1, "x")
	c.run(time.Second)
	var snapshots uint64
	for _, h := range c.hosts {
		snapshots += h.Stats().SnapshotsSent
	}
	if snapshots == 0 {
		t.Error("no leader sent a snapshot to the empty replica")
	}
}

func TestVoterLearnsCommitIndexFromRemovedReplica(t *testing.T) {
	for _, sameEntry := range []bool{true, false} {
		c := newCluster(t, 1)
		leader, follower := c.roles(1)
		c.drop = func(_ fabric.MemberID, f Frame) bool { return f.To == leader }
		c.propose(leader, 1, "x")
		c.run(0)
		h := c.hosts[follower]
		g := h.byID[1]
		s := status{term: g.term, lastTerm: g.term, lastIndex: g.lastIndex + 1, final: position{g.term, g.lastIndex}}
		if !sameEntry {
			s.final.term++
		}
		c.must(h.receiveRecord(g, h.peer(leader), kindStatus, s.append(nil)))
		c.turn(follower)
		if applied := len(h.applied[1]) > 0; applied != sameEntry {
			t.Errorf("the logs have the same entry: %v, but the voter applied its entry: %v", sameEntry, applied)
		}
	}
}

func TestSoleVoterAnswersNoReadBeforeItCommitsInItsTerm(t *testing.T) {
	c := newCluster(t, 0)
	// The voter has restarted and has lost its commit index, which was 2.
	one, two := uint64(1), uint64(2)
	store := raft.NewMemoryStorage()
	conf := &raftpb.ConfState{Voters: []uint64{1}, Learners: []uint64{2}}
	c.must(store.ApplySnapshot(&raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: &one, Term: &one, ConfState: conf}}))
	c.must(store.Append([]*raftpb.Entry{{Term: &one, Index: &two}}))
	c.must(store.SetHardState(&raftpb.HardState{Term: &one, Commit: &one}))
	h := c.hosts[1]
	h.stores[1] = store
	c.must(h.AddGroup(c.now, 1, raft.Config{Storage: store, Logger: quiet}))
	c.turn(1) // It wins the election, and has not stored its first entry yet.
	g := h.byID[1]
	if s, _ := h.Status(1); s.RaftState != raft.StateLeader || s.GetCommit() != 1 {
		t.Fatalf("the voter's status is %v, want a leader with commit index 1", s)
	}
	c.must(h.step(g, 2, &raftpb.Message{Type: raftpb.MsgReadIndex.Enum(), From: &two, To: &one, Entries: []*raftpb.Entry{{Data: []byte("r")}}}))
	for _, m := range g.node.Ready().Messages {
		if m.GetType() == raftpb.MsgReadIndexResp {
			t.Errorf("the learner's read was answered with index %d, but index 2 is committed", m.GetIndex())
		}
	}
}
