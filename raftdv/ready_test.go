package raftdv

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/dev/poll"
)

// stallTime is how long these tests watch a cluster with stalled disks. It is shorter than an election timeout.
const stallTime = 200 * time.Millisecond

// A stall keeps members from storing certain Readys.
type stall struct {
	matches func(raft.Ready) bool
	reached chan struct{} // closed when a member waits
	ended   chan struct{}
	reach   func()
	end     func()
}

// stallDisks makes each of the members wait before it stores a Ready that matches, until the stall ends.
func stallDisks(matches func(raft.Ready) bool, members ...*testMember) *stall {
	s := &stall{matches: matches, reached: make(chan struct{}), ended: make(chan struct{})}
	s.reach = sync.OnceFunc(func() { close(s.reached) })
	s.end = sync.OnceFunc(func() { close(s.ended) })

	for _, m := range members {
		m.stall.Store(s)
	}
	return s
}

// wait blocks while the stall applies to rd, or until stopped is closed.
func (s *stall) wait(rd raft.Ready, stopped <-chan struct{}) {
	if !s.matches(rd) {
		return
	}

	s.reach()
	select {
	case <-s.ended:
	case <-stopped:
	}
}

// observe returns when the stall has lasted for stallTime.
func (s *stall) observe(t *testing.T) {
	t.Helper()
	select {
	case <-s.reached:
		time.Sleep(stallTime)
	case <-time.After(poll.Timeout):
		t.Fatal("no member has received a Ready that the stall applies to")
	}
}

// With the leader's disk stalled, the follower could commit the entry early if the leader claimed to have it.
func TestEntryIsNotCommittedWhileOnlyOneMemberHasStoredIt(t *testing.T) {
	for working, stalled := range map[uint64][2]uint64{1: {2, 3}, 2: {1, 3}} {
		t.Run(fmt.Sprint("member ", working), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3, Config{EarlyCommit: true})
				c.write(working, "second")
				c.waitApplied("second")

				hasEntries := func(rd raft.Ready) bool { return len(rd.Entries) > 0 }
				s := stallDisks(hasEntries, c.members[stalled[0]], c.members[stalled[1]])
				must(t, c.members[working].Propose(t.Context(), []byte("x")))
				s.observe(t)
				if c.members[working].count("x") > 0 {
					t.Error("an entry was committed although two of three members have not stored it")
				}

				s.end()
				c.waitApplied("x")
			})
		})
	}
}

// A voter that forgot its vote in a restart could elect a second leader for the same term.
func TestVoteIsSentOnlyAfterItIsStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		candidate := c.members[2]
		hasVote := func(rd raft.Ready) bool { return rd.HardState.GetVote() == candidate.id }
		s := stallDisks(hasVote, c.members[1], c.members[3])

		c.members[1].TransferLeadership(t.Context(), 1, candidate.id)
		s.observe(t)
		if candidate.Status().RaftState == raft.StateLeader {
			t.Error("a member was elected although no other member has stored its vote")
		}

		s.end()
		c.write(candidate.id, "x")
	})
}

// leaveBehind stops a member, and compacts the leader's log beyond the end of that member's. It returns the index of
// the leader's snapshot.
func (c *testCluster) leaveBehind(m *testMember) uint64 {
	m.stop()
	c.write(1, "missed")
	c.members[1].compact(c.t)
	return c.members[1].appliedIndex()
}

func TestSnapshotIsAcknowledgedOnlyAfterItIsStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		leader, lagging := c.members[1], c.members[3]
		index := c.leaveBehind(lagging)

		s := stallDisks(func(rd raft.Ready) bool { return !raft.IsEmptySnap(rd.Snapshot) }, lagging)
		c.run(lagging, RestartNode)
		s.observe(t)
		if match := leader.Status().Progress[lagging.id].Match; match >= index {
			t.Errorf("the member has acknowledged index %d before it stored the snapshot at %d", match, index)
		}

		s.end()
		c.waitApplied("missed")
	})
}
