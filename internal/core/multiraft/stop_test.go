package multiraft

import (
	"errors"
	"io"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// frameOf returns a frame of the first incarnation that holds a message for group 1.
func frameOf(m *raftpb.Message) []byte {
	body := make([]byte, headerLen)
	copy(body, []byte{frameVersion, byte(fabric.LaneAppend), 1})
	return record{message: m}.append(body, 1)
}

// messageTo returns a message that refers to the term and the last entry of its receiver in group 1.
func (c *cluster) messageTo(to, from fabric.MemberID, typ raftpb.MessageType) *raftpb.Message {
	g := c.hosts[to].byID[1]
	return &raftpb.Message{
		Type:    &typ,
		From:    new(uint64(from)),
		To:      new(uint64(to)),
		Term:    new(g.term),
		LogTerm: new(g.lastTerm),
		Index:   new(g.lastIndex),
	}
}

// restart replaces a host's core with one that runs group 1 from s.
func (c *cluster) restart(id fabric.MemberID, s *raft.MemoryStorage) {
	h := c.hosts[id]
	core, err := New(Config{Self: id, Incarnation: h.cfg.Incarnation + 1}, c.now)
	c.must(err)

	h.Core = core
	h.down = false
	clear(h.applied)
	for _, peer := range hostIDs {
		h.AddPeer(c.now, peer)
	}
	c.add(id, 1, s)
}

// wantStopped checks that a host has stopped its replica of group 1, and has reported that once.
func (c *cluster) wantStopped(id fabric.MemberID, reason error) {
	c.t.Helper()
	h := c.hosts[id]
	if len(h.errs) != 1 || !errors.Is(h.errs[0], reason) {
		c.t.Fatalf("host %v reported %v, want one error that wraps %q", id, h.errs, reason)
	}
	if _, err := h.Status(1); !errors.Is(err, ErrReplicaStopped) {
		c.t.Fatalf("Status returned %v, want ErrReplicaStopped", err)
	}
}

func TestReplicaWithOldLogStopsBeforeItVotes(t *testing.T) {
	for _, connectAfter := range []time.Duration{0, 700 * time.Millisecond} {
		c := newCluster(t, 1)
		leader, damaged := c.roles(1)
		lagging := damaged%3 + 1
		c.hosts[lagging].down = true
		c.propose(leader, 1, "acknowledged")
		c.run(time.Second)

		c.drop = func(from fabric.MemberID, _ Frame) bool { return from == leader }
		c.restart(damaged, newStore())
		c.hosts[lagging].down = false
		c.run(connectAfter)
		c.drop = nil
		c.run(time.Second)

		c.wantStopped(damaged, ErrLostEntries)
		c.hosts[damaged].down = true
		c.wantApplied(1, "acknowledged")
	}
}

// A program may take a long time to open its storage, and learn of its peers only from there.
func TestReplicaWaitsForItsLeaderWhenPeersAreAddedLate(t *testing.T) {
	t.Run("leader added first", func(t *testing.T) { testLatePeers(t, true) })
	t.Run("leader added last", func(t *testing.T) { testLatePeers(t, false) })
}

func testLatePeers(t *testing.T, leaderFirst bool) {
	c := newCluster(t, 1)
	leader, damaged := c.roles(1)
	lagging := damaged%3 + 1
	c.hosts[lagging].down = true
	c.propose(leader, 1, "acknowledged")
	c.run(time.Second)

	core, err := New(Config{Self: damaged, Incarnation: 2}, c.now)
	c.must(err)
	c.hosts[damaged].Core = core
	c.run(2 * time.Second)

	c.drop = func(from fabric.MemberID, _ Frame) bool { return from == leader }
	if leaderFirst {
		core.AddPeer(c.now, leader)
	}
	core.AddPeer(c.now, lagging)
	c.add(damaged, 1, newStore())
	c.hosts[lagging].down = false
	c.run(700 * time.Millisecond)
	core.AddPeer(c.now, leader)
	c.drop = nil
	c.run(time.Second)

	c.wantStopped(damaged, ErrLostEntries)
	c.hosts[damaged].down = true
	c.wantApplied(1, "acknowledged")
}

func TestLeaderWithoutMajorityStopsReplicaWithOldLog(t *testing.T) {
	c := newCluster(t, 0)
	for _, id := range hostIDs {
		c.add(id, 1, storeAt(1, 1, 2, 3, 4, 5))
	}
	c.run(time.Second)
	_, damaged := c.roles(1)
	c.hosts[damaged%3+1].down = true
	c.run(time.Second)

	c.restart(damaged, storeAt(1, 1, 2, 3, 4, 5))
	c.run(time.Second)
	c.wantStopped(damaged, ErrLostEntries)
}

func TestWipedReplicaNeitherVotesNorCampaignsWithOldSnapshot(t *testing.T) {
	c := newCluster(t, 1)
	leader, wiped := c.roles(1)
	lagging := wiped%3 + 1
	c.hosts[lagging].down = true
	c.propose(leader, 1, "acknowledged")
	c.run(time.Second)

	heartbeat := c.messageTo(wiped, leader, raftpb.MsgHeartbeat)
	heartbeat.Commit = heartbeat.Index
	transfer := c.messageTo(wiped, leader, raftpb.MsgTimeoutNow)
	snap := c.messageTo(wiped, leader, raftpb.MsgSnap)
	snap.Snapshot, _ = storeAt(2, 1, 2, 3).Snapshot() // It ends where the lagging replica's log ends.
	snap.Snapshot.Metadata.Term = snap.Term

	h := c.hosts[wiped]
	c.restart(wiped, raft.NewMemoryStorage())
	c.must(h.Receive(c.now, leader, frameOf(heartbeat)))
	c.must(h.ReceiveSnapshot(c.now, leader, 1, snap))
	c.must(h.stores[1].ApplySnapshot(snap.Snapshot))

	c.hosts[leader].down = true
	c.hosts[lagging].down = false
	c.run(5 * time.Second)
	if c.hosts[lagging].Stats().Leaders > 0 {
		t.Error("a replica without the acknowledged entry was elected")
	}

	c.must(h.Receive(c.now, leader, frameOf(transfer)))
	c.run(time.Second)
	if h.Stats().Leaders > 0 {
		t.Error("leadership was transferred to a replica without the acknowledged entry")
	}
}

func TestMalformedAppendIsRefused(t *testing.T) {
	// The follower's log ends at index 2 of term 2.
	for name, entries := range map[string][]position{
		"gap before the entries":  {{term: 2, index: 7}},
		"gap between the entries": {{term: 2, index: 3}, {term: 2, index: 5}},
		"decreasing term":         {{term: 1, index: 3}},
		"future term":             {{term: 3, index: 3}},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 2)
			leader, follower := c.roles(1)
			h := c.hosts[follower]
			m := c.messageTo(follower, leader, raftpb.MsgApp)
			for _, e := range entries {
				m.Entries = append(m.Entries, &raftpb.Entry{Term: &e.term, Index: &e.index})
			}

			if err := h.Receive(c.now, leader, frameOf(m)); err == nil {
				t.Error("the append was accepted")
			}
			c.propose(leader, 1, "a")
			c.run(time.Second)
			c.wantApplied(1, "a")
		})
	}
}

// unreadableStorage fails to read entries.
type unreadableStorage struct{ raft.Storage }

func (unreadableStorage) Entries(_, _, _ uint64) ([]*raftpb.Entry, error) {
	return nil, io.ErrUnexpectedEOF
}

func TestLeaderWhoseRaftPanicsIsStoppedAndReplaced(t *testing.T) {
	for name, provoke := range map[string]func(c *cluster, leader, follower fabric.MemberID){
		"storage error": func(c *cluster, leader, _ fabric.MemberID) {
			h := c.hosts[leader]
			c.must(h.RemoveGroup(c.now, 1))
			c.must(h.AddGroup(c.now, 1, raft.Config{Storage: unreadableStorage{h.stores[1]}, Logger: quiet}))
		},
		"invalid change": func(c *cluster, leader, _ fabric.MemberID) {
			_, _ = c.hosts[leader].ApplyConfChange(c.now, 1, &raftpb.ConfChangeV2{})
		},
		"invalid snapshot": func(c *cluster, leader, follower fabric.MemberID) {
			m := c.messageTo(leader, follower, raftpb.MsgSnap)
			*m.Term++
			m.Snapshot, _ = storeAt(9, 1, 2, 3).Snapshot()
			m.Snapshot.Metadata.ConfState.Learners = []uint64{1, 2, 3}
			_ = c.hosts[leader].ReceiveSnapshot(c.now, follower, 1, m)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 1)
			leader, follower := c.roles(1)
			provoke(c, leader, follower)
			c.propose(follower, 1, "a")
			c.run(time.Second)

			c.wantStopped(leader, ErrReplicaStopped)
			c.hosts[leader].down = true
			c.wantApplied(1, "a")
		})
	}
}

func TestAddGroupReturnsPanicOfRaftAsError(t *testing.T) {
	c := newCluster(t, 0)
	if err := c.hosts[1].AddGroup(c.now, 1, raft.Config{Storage: storeAt(1, 1, 1), Logger: quiet}); err == nil {
		t.Error("AddGroup accepted a configuration that lists a voter twice")
	}
}

func TestConcurrentRemovalsLeaveOneVoter(t *testing.T) {
	c := newCluster(t, 1)
	leader, follower := c.roles(1)
	for _, id := range []fabric.MemberID{follower, follower%3 + 1, leader} {
		c.must(c.change(leader, raftpb.ConfChangeRemoveNode, uint64(id)))
	}
	c.run(2 * time.Second)

	s, err := c.hosts[leader].Status(1)
	c.must(err)
	if len(s.Config.Voters.IDs()) != 1 {
		t.Errorf("the configuration is %v, want one voter", s.Config)
	}
}

func TestForwardedTransferDoesNotStopAFollower(t *testing.T) {
	c := newCluster(t, 1)
	leader, follower := c.roles(1)
	h := c.hosts[follower]

	transfer := c.messageTo(follower, leader, raftpb.MsgTransferLeader)
	c.must(h.Receive(c.now, leader, frameOf(transfer)))
	if _, err := h.Status(1); err != nil {
		t.Errorf("the replica has stopped: %v", err)
	}
}

func TestRecalledLossStopsOnlyTheReplicaThatLacksTheEntry(t *testing.T) {
	for name, tc := range map[string]struct {
		store          *raft.MemoryStorage
		loss, want     Loss
		stops, abstain bool
	}{
		"no loss":       {store: newStore()},
		"old log":       {store: newStore(), loss: Loss{Index: 5}, want: Loss{Index: 5}, stops: true},
		"repaired log":  {store: storeAt(5, 1, 2, 3), loss: Loss{Index: 5}},
		"empty replica": {store: raft.NewMemoryStorage(), loss: Loss{Index: 5}, want: Loss{Index: 5, Replaced: true}, abstain: true},
		"replica that is catching up": {
			store: storeAt(4, 1, 2, 3), loss: Loss{Index: 5, Replaced: true}, want: Loss{Index: 5, Replaced: true}, abstain: true,
		},
	} {
		c := newCluster(t, 0)
		c.add(1, 1, tc.store)
		g := c.hosts[1].byID[1]

		got := c.hosts[1].RecallLoss(1, tc.loss)
		if got != tc.want || errors.Is(g.err, ErrLostEntries) != tc.stops || g.abstains() != tc.abstain {
			t.Errorf("%s: got the loss %+v, the error %v and abstains() = %v", name, got, g.err, g.abstains())
		}
	}
}
