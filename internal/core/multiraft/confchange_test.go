package multiraft

import (
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

func TestConfChangeIsNotAppliedOnTopOfLaterSnapshot(t *testing.T) {
	c := newCluster(t, 1)
	leader, follower := c.roles(1)
	h := c.hosts[follower]
	s, err := h.Status(1)
	c.must(err)
	message := func(typ raftpb.MessageType) *raftpb.Message {
		return &raftpb.Message{Type: &typ, From: new(uint64(leader)), To: new(uint64(follower)), Term: s.Term}
	}
	cc := &raftpb.ConfChange{Type: raftpb.ConfChangeAddLearnerNode.Enum(), NodeId: new(uint64(4))}
	typ, data, err := raftpb.MarshalConfChange(cc)
	c.must(err)
	app := message(raftpb.MsgApp)
	app.Index, app.LogTerm, app.Commit = s.Commit, s.Term, new(s.GetCommit()+1)
	app.Entries = []*raftpb.Entry{{Type: &typ, Term: s.Term, Index: app.Commit, Data: data}}
	c.must(h.step(h.byID[1], leader, app))
	h.touch(h.byID[1])
	batch := h.Ready(c.now)

	// While the program stores the batch, a snapshot arrives in which the learner has become a voter.
	snap := message(raftpb.MsgSnap)
	snap.Snapshot = &raftpb.Snapshot{
		Metadata: &raftpb.SnapshotMetadata{
			Index:     new(uint64(100)),
			Term:      s.Term,
			ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3, 4}},
		},
	}
	c.must(h.ReceiveSnapshot(c.now, leader, 1, snap))
	c.must(h.stores[1].Append(batch[0].Entries))
	_, err = h.ApplyConfChange(c.now, 1, cc)
	c.must(err)
	h.Advance(c.now)

	// The leader sends the snapshot again if the follower still needs it.
	c.must(h.ReceiveSnapshot(c.now, leader, 1, snap))
	if s, _ := h.Status(1); len(s.Config.Voters.IDs()) != 4 {
		t.Errorf("the configuration is %v, want the snapshot's four voters", s.Config)
	}
}

func TestChangeThatLeavesNoVoterIsRejected(t *testing.T) {
	for _, text := range []string{"r1 r2 r3", "l1 l2 r3", "r1 r2 r3 v0"} {
		c := newCluster(t, 1)
		changes, err := raftpb.ConfChangesFromString(text)
		c.must(err)

		for _, h := range c.hosts {
			conf, err := h.ApplyConfChange(c.now, 1, &raftpb.ConfChangeV2{Changes: changes})
			if err != nil || !slices.Equal(conf.GetVoters(), []uint64{1, 2, 3}) {
				t.Fatalf("%s: ApplyConfChange returned %v and %v, want the three voters", text, conf, err)
			}
		}
		c.propose(1, 1, "a")
		c.run(time.Second)
		c.wantApplied(1, "a")
	}
}

// Raft limits the committed entries of a Ready, so the change may come after the Ready that has its commit index.
func TestReadyThatCommitsChangeSyncsTheCommitIndex(t *testing.T) {
	c := newCluster(t, 0)
	typ, data, err := raftpb.MarshalConfChange(&raftpb.ConfChange{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: new(uint64(3))})
	c.must(err)
	s := newStore()
	c.must(s.Append([]*raftpb.Entry{{Index: new(uint64(2)), Term: new(uint64(1)), Type: &typ, Data: data}}))
	c.must(s.SetHardState(&raftpb.HardState{Term: new(uint64(1)), Commit: new(uint64(2))}))
	c.add(1, 1, s)

	rd := c.hosts[1].Ready(c.now)[0]
	if len(rd.CommittedEntries) != 1 || !rd.MustSync || rd.HardState.GetCommit() != 2 {
		t.Errorf("the Ready is %s, want the change, MustSync and the commit index 2", raft.DescribeReady(rd.Ready, nil))
	}
}
