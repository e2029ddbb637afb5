//go:build !race || long

// These scenarios are slow with the race detector, so they run with it only among the long tests.

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/ordered"
)

// layout returns the output of the command layout.
func (c *testCluster) layout() string {
	c.t.Helper()
	var out strings.Builder
	c.must(c.client.printLayout(c.ctx, &out))
	return out.String()
}

// checkLayout verifies that the command layout prints a line.
func (c *testCluster) checkLayout(want string) {
	c.t.Helper()
	if got := c.layout(); !strings.Contains(got, want+"\n") {
		c.t.Fatalf("the layout is\n%swant the line %q", got, want)
	}
}

// awaitShard waits until shard 0 has settled on the given members.
func (c *testCluster) awaitShard(want members) {
	c.t.Helper()
	c.await(fmt.Sprintf("shard 0 is on %v", want), func() bool {
		a := c.assignmentAt(want[0])
		return a.isSettled() && slices.Equal(a.Want, want)
	})
}

func TestReplicaWithDamagedLogIsReplaced(t *testing.T) {
	const damagedSize = 5000

	withCluster(t, func(t *testing.T, c *testCluster) {
		c.check()
		dir := c.host(2).path(c.running[2].keepers[0].groupName(c.assignmentAt(2)))
		c.stop(2)
		c.must(os.Truncate(filepath.Join(dir, "log"), damagedSize))
		c.start(2)
		c.checkLayout("shard 0: [1 2 3], waiting for [2]")

		c.awaitShard(members{1, 3, 4})
		c.checkLayout("shard 2: [2 3 4], complete") // The quick restart has moved no other replica.
		c.stop(1)
		c.check()
	})
}

func TestNewReplicaThatNeverStartsIsReplaced(t *testing.T) {
	withCluster(t, func(t *testing.T, c *testCluster) {
		c.check()
		newcomer := c.running[4].keepers[0]
		c.must(newcomer.lock(c.ctx))
		c.stop(1)

		c.awaitShard(members{2, 3, 5})
		newcomer.unlock()
		c.check()
	})
}

// A slowStore takes slowApply for each event.
type slowStore struct{ *store }

const slowApply = 250 * time.Millisecond

func (s slowStore) apply(e ordered.Event) error {
	time.Sleep(slowApply)
	return s.store.apply(e)
}

func TestReplicaThatCatchesUpSlowlyIsNotReplaced(t *testing.T) {
	const catchUpTime = actionTimeout + 2*replicaGracePeriod

	withCluster(t, func(t *testing.T, c *testCluster) {
		c.check()
		c.load.stop()
		key := c.load.acknowledged()[0][0]
		for range catchUpTime / slowApply {
			c.must(c.client.put(c.ctx, key, valueOf(key)))
		}

		k := c.running[4].keepers[0]
		c.must(k.lock(c.ctx))
		c.stop(1)
		c.await("member 4 is to run shard 0", func() bool { return c.assignmentAt(4).Want.has(4) })

		a := c.assignmentAt(4)
		replica, err := k.open(k.board, k.groupName(a), slowStore{store: newStore(k.id)}, a.Holders)
		c.must(err)
		k.replica.Store(replica)
		k.unlock()

		started := time.Now()
		c.awaitShard(a.Want)
		if took := time.Since(started); took < catchUpTime {
			t.Errorf("the move was complete after %v, but the replica needs %v", took, catchUpTime)
		}
		c.must(c.load.verify(c.ctx))
	})
}

func TestDisksCanBeReplacedAsSoonAsLayoutIsComplete(t *testing.T) {
	withCluster(t, func(t *testing.T, c *testCluster) {
		isComplete := func() bool {
			layout := c.layout()
			return strings.Contains(layout, "members: [1 2 3 4 5]") && strings.Count(layout, "complete") == numShards
		}

		c.check()
		for _, id := range membersOf(c.peers) {
			c.replaceDisks(id)
			c.await("the layout is complete", isComplete)
		}
		c.check()
	})
}

func TestLayoutShowsShardThatHasLostItsMajority(t *testing.T) {
	withCluster(t, func(t *testing.T, c *testCluster) {
		c.check()
		c.replaceDisks(1, 2)
		c.checkLayout("shard 0: [1 2 3], waiting for an answer")
	})
}

// keepRestarting restarts a member until the shards have released all the given ones. The member never runs for a
// whole gracePeriod.
func (c *testCluster) keepRestarting(id fabric.MemberID, released members) {
	const (
		uptime      = 700 * time.Millisecond
		downtime    = 100 * time.Millisecond
		maxRestarts = 30
	)
	isPending := func(a assignment) bool { return slices.ContainsFunc(a.Holders, released.has) }

	c.t.Helper()
	for range maxRestarts {
		c.stop(id)
		time.Sleep(downtime)
		c.start(id)
		time.Sleep(uptime)

		p, err := c.client.plan(c.ctx)
		c.must(err)
		if !slices.ContainsFunc(p.Shards[:], isPending) {
			return
		}
	}
	c.t.Fatalf("the replicas of the members %v have not moved:\n%s", released, c.layout())
}

func TestReplicasMoveWhileMemberKeepsRestarting(t *testing.T) {
	t.Run("another member has failed", func(t *testing.T) {
		withCluster(t, func(t *testing.T, c *testCluster) {
			c.check()

			// The two shards that the members 1 and 5 share have a majority only while member 5 runs.
			c.stop(1)
			c.keepRestarting(5, members{1, 5})
			c.check()
		})
	})

	t.Run("it was the coordinator", func(t *testing.T) {
		withCluster(t, func(t *testing.T, c *testCluster) {
			c.check()
			c.keepRestarting(1, members{1})
			c.check()
			if top := c.running[1].top; top.coordinates(top.listed) {
				t.Error("member 1 coordinates again, although the others have run for longer")
			}
		})
	})
}
