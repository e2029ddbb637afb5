package multiraft

import (
	"errors"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/internal/dev/poll"
)

// reconfigure changes a group's configuration, and waits until m has applied the change.
func (m *member) reconfigure(id GroupID, kind raftpb.ConfChangeType, host uint64) {
	m.t.Helper()
	var before *raftpb.ConfState
	m.inspect(id, func(r *replica) bool {
		before = r.conf
		return true
	})

	must(m.t, m.ProposeConfChange(m.t.Context(), id, &raftpb.ConfChange{Type: &kind, NodeId: &host}))
	poll.Until(m.t, "the configuration has changed", func() bool {
		return m.inspect(id, func(r *replica) bool { return r.conf != before })
	})
}

// wantLeader checks the leader that a replica's Readys and its Status name.
func (m *member) wantLeader(id GroupID, want uint64) {
	m.t.Helper()
	s, err := m.Status(id)
	must(m.t, err)

	m.inspect(id, func(r *replica) bool {
		leads := r.soft.RaftState == raft.StateLeader
		if r.soft.Lead != want || leads != (want == uint64(m.cfg.ID)) || s.SoftState != r.soft {
			m.t.Errorf("host %v was told %+v and has the status %+v, want the leader %d",
				m.cfg.ID, r.soft, s.SoftState, want)
		}
		return true
	})
}

// wantSilence checks that the hosts have no timers and send nothing but heartbeats.
func wantSilence(t *testing.T, members ...*member) {
	t.Helper()
	for _, m := range members {
		before := m.Stats()
		time.Sleep(2 * time.Second)
		if s := m.Stats(); s.Awake > 0 || s.MessagesSent > before.MessagesSent {
			t.Errorf("host %v has %d replicas awake and sent %d messages, want none",
				m.cfg.ID, s.Awake, s.MessagesSent-before.MessagesSent)
		}
	}
}

func TestProgramLearnsOfLostLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var network memnet.Network
		c := newClusterOn(t, 3, network.Attach, nil)
		addEverywhere(c, 1)
		c[1].lead(0)
		awaitSleep(t, c)

		network.Isolate(c[1].url())
		time.Sleep(time.Second)
		c[1].wantLeader(0, raft.None)

		c[2].lead(0)
		time.Sleep(time.Second)
		c[3].wantLeader(0, 2)
		c[2].stop()
		time.Sleep(time.Second)
		c[3].wantLeader(0, raft.None)
	})
}

func TestProgramLearnsThatLeaderHasRegainedItsMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		for _, m := range c {
			m.add(0, 1, 2, 3, 4, 5)
		}
		c[1].lead(0)
		awaitSleep(t, c)

		c[3].stop()
		time.Sleep(time.Second)
		c[1].wantLeader(0, raft.None)
		c[2].wantLeader(0, raft.None)

		c[3].start()
		awaitSleep(t, c)
		for _, m := range c {
			m.wantLeader(0, 1)
		}
	})
}

func TestProgramLearnsOfReplicasRemovedWhileDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 50
		c := newCluster(t, 4, nil)
		for id := range GroupID(n + 1) {
			for _, m := range c {
				m.add(id, 1, 2, 3, 4)
			}
		}
		awaitSleep(t, c)

		c[4].stop()
		for id := range GroupID(n) {
			c[1].reconfigure(id, raftpb.ConfChangeRemoveNode, 4)
		}
		time.Sleep(10 * time.Second) // The other hosts stop announcing the removals.
		c[4].start()
		time.Sleep(5 * time.Second) // A removed leader repeats its resignation for 3.2s.

		for id := range GroupID(n + 1) {
			for _, m := range c {
				want := m == c[4] && id < n
				if got := m.inspect(id, func(r *replica) bool { return r.removed }); got != want {
					t.Errorf("host %v was told of its removal from group %d: %v, want %v", m.cfg.ID, id, got, want)
				}
			}
		}
		wantSilence(t, slices.Collect(maps.Values(c))...)
	})
}

func TestProgramLearnsOfRemovalOfRunningReplica(t *testing.T) {
	for name, removed := range map[string]uint64{"leader": 1, "follower": 3} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, nil)
				addEverywhere(c, 1)
				c[1].lead(0)

				c[2].reconfigure(0, raftpb.ConfChangeRemoveNode, removed)
				time.Sleep(time.Second)
				if !c[removed].inspect(0, func(r *replica) bool { return r.removed }) {
					t.Error("the replica was not told of its removal")
				}

				c[2].proposeAll(1, "a")
				c[2].awaitAll(1, "a")
			})
		})
	}
}

func TestUnknownGroupIsReportedOnlyOnRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { cfg.ReportUnknownGroups = cfg.ID == 2 })
		c[1].add(0, 1)
		c[1].proposeAll(1, "a")
		c[1].reconfigure(0, raftpb.ConfChangeAddLearnerNode, 2)
		c[1].reconfigure(0, raftpb.ConfChangeAddLearnerNode, 3)
		time.Sleep(3 * time.Second)

		for id, want := range map[uint64]map[GroupID]fabric.MemberID{2: {0: 1}, 3: {}} {
			c[id].mu.Lock()
			if got := c[id].unknown; !maps.Equal(got, want) {
				t.Errorf("host %d was told of the unknown groups %v, want %v", id, got, want)
			}
			c[id].mu.Unlock()
		}
		if n := c[2].Stats().Batches; n > 4 {
			t.Errorf("the reports of 3s took %d batches, want one a second", n)
		}

		c[2].add(0)
		c[2].awaitAll(1, "a")
	})
}

// The program takes a snapshot at every configuration change. That is too early for a replica that returns,
// which accepts only one of a later term.
func TestReplicaReturnsWithRequestedSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, nil)
		for id := range uint64(3) {
			c[id+1].add(0, 1, 2, 3)
		}
		c[1].lead(0)
		c[1].proposeAll(1, "a")
		c[4].add(0)
		c[1].reconfigure(0, raftpb.ConfChangeAddLearnerNode, 4)
		c[4].awaitAll(1, "a")

		c[1].reconfigure(0, raftpb.ConfChangeRemoveNode, 4)
		poll.Until(t, "the removal is reported", func() bool {
			return c[4].inspect(0, func(r *replica) bool { return r.removed })
		})
		must(t, c[4].RemoveGroup(0))
		synctest.Wait()

		empty := raft.NewMemoryStorage()
		c[4].inspect(0, func(r *replica) bool {
			hs, _, err := r.log.InitialState()
			must(t, errors.Join(err, empty.SetHardState(&raftpb.HardState{Term: hs.Term, Vote: hs.Vote})))
			*r = replica{log: empty}
			return true
		})
		must(t, c[4].AddGroup(0, &raft.Config{Storage: empty, Logger: quiet}))
		c[1].reconfigure(0, raftpb.ConfChangeAddLearnerNode, 4)

		c[4].awaitAll(1, "a")
		if n := total(c, func(s Stats) uint64 { return s.SnapshotsSent }); n != 2 {
			t.Errorf("%d snapshots were sent, want only the two that the replica accepted", n)
		}
		if c[4].inspect(0, func(r *replica) bool { return r.removed }) {
			t.Error("the new replica was told of the old one's removal")
		}
	})
}

func TestIdleGroupsWithoutMajoritySendNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 100
		c := newCluster(t, 5, nil)
		for id := range GroupID(n) {
			for _, m := range c {
				m.add(id, 1, 2, 3, 4, 5)
			}
		}
		awaitSleep(t, c)

		for id := uint64(5); id >= 3; id-- {
			c[id].stop()
			time.Sleep(time.Second)
			wantSilence(t, c[1], c[2])
		}
		if got := c[1].Stats().Leaderless; got != n {
			t.Errorf("Leaderless = %d, want %d", got, n)
		}

		c[5].start()
		c[1].proposeAll(n, "a")
		c[5].awaitAll(n, "a")
	})
}
