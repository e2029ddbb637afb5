package raftdv

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/poll"
)

func changeOf(typ raftpb.ConfChangeType, id uint64) *raftpb.ConfChange {
	return &raftpb.ConfChange{Type: &typ, NodeId: &id}
}

// change commits a change as plain raft would, without the checks of Node.ProposeConfChange.
func (c *testCluster) change(typ raftpb.ConfChangeType, id uint64) {
	c.t.Helper()
	must(c.t, c.members[1].raft.ProposeConfChange(c.t.Context(), changeOf(typ, id)))

	marker := fmt.Sprint(typ, id)
	c.write(1, marker)
	c.waitApplied(marker)
	synctest.Wait()
}

func TestMemberThatRaftAddsAgainIsAccepted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, Config{})
		c.add(2)
		m := c.add(3) // The others know its URL only from the log.
		m.stop()
		c.change(raftpb.ConfChangeRemoveNode, 3)
		c.change(raftpb.ConfChangeAddNode, 3)
		c.members[2].stop()

		c.run(m, RestartNode)
		c.write(1, "added again")

		first := c.members[1]
		first.stop()
		c.run(first, RestartNode)
		c.write(1, "replayed")

		first.compact(t)
		first.stop()
		c.run(first, RestartNode)
		c.write(1, "compacted")

		c.run(c.members[2], RestartNode) // The others could now confirm a removal.
		time.Sleep(3 * confirmRemovalTimeout)
		must(t, m.Err())
	})
}

// Member 2 has applied the removal of member 3, and can learn of its return only from member 3.
func TestLaggingMemberFormsMajorityWithMemberThatWasAddedAgain(t *testing.T) {
	for _, missed := range []string{"while down", "while cut off", "and compacted"} {
		t.Run(missed, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 4, Config{})
				lagging := c.members[2]
				returned := c.members[3]
				returned.stop()
				c.change(raftpb.ConfChangeRemoveNode, 3)

				if missed == "while cut off" {
					c.partition(2)
					time.Sleep(time.Minute) // The connections time out.
				} else {
					lagging.stop()
				}
				must(t, c.members[1].raft.ProposeConfChange(t.Context(), changeOf(raftpb.ConfChangeAddNode, 3)))
				synctest.Wait()
				c.run(returned, RestartNode)
				c.write(1, "added again")
				must(t, c.members[1].ProposeConfChange(t.Context(), changeOf(raftpb.ConfChangeRemoveNode, 4)))
				c.write(1, "missed")
				poll.Until(t, "member 3 has caught up", func() bool { return returned.count("missed") > 0 })

				c.members[4].stop()
				c.members[1].stop()
				if missed == "and compacted" {
					returned.compact(t)
				}
				c.hold(func(from, _ uint64) bool { return from == 1 })
				if lagging.Err() != nil {
					c.run(lagging, RestartNode)
				}

				c.write(2, "recovered")
				if lagging.count("missed") != 1 {
					t.Error("member 2 lacks the write that it missed")
				}
			})
		})
	}
}

func TestRemovedMemberStopsOnceAMajorityConfirmsItsRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		removed := c.members[3]
		removed.stop()
		c.change(raftpb.ConfChangeRemoveNode, 3)
		c.members[2].stop()

		removed.peers[2] = "http://127.0.0.1:1" // Only member 1 can tell it.
		c.run(removed, RestartNode)
		time.Sleep(3 * confirmRemovalTimeout)
		must(t, removed.Err())

		c.run(c.members[2], RestartNode)
		poll.Until(t, "the removed member stops", func() bool { return errors.Is(removed.Err(), ErrRemoved) })
	})
}

func TestDroppedPromotionIsRetriedUnlessARemovalOvertookIt(t *testing.T) {
	for _, pending := range []raftpb.ConfChangeType{raftpb.ConfChangeRemoveNode, raftpb.ConfChangeUpdateNode} {
		for _, proposer := range []uint64{1, 2} {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3, Config{})
				leader := c.members[1]
				c.change(raftpb.ConfChangeAddLearnerNode, 3)

				c.hold(func(from, _ uint64) bool { return from == 1 })
				must(t, leader.ProposeConfChange(t.Context(), changeOf(pending, 3)))
				must(t, c.members[proposer].ProposeConfChange(t.Context(), changeOf(raftpb.ConfChangeAddNode, 3)))
				time.Sleep(5 * time.Millisecond)
				c.hold(nil)
				time.Sleep(2 * time.Second)

				promoted := slices.Contains(leader.cluster.members().Voters, 3)
				if want := pending != raftpb.ConfChangeRemoveNode; promoted != want {
					t.Errorf("behind %v, member %d promoted the learner: %v, want %v", pending, proposer, promoted, want)
				}
			})
		}
	}
}
