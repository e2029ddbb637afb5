//go:build !race || long

// These scenarios are slow with the race detector, so they run with it only among the long tests.

package main

import (
	"errors"
	"testing"
)

func TestReplicasMoveAwayAndBackAndSurviveRestartOfAll(t *testing.T) {
	withCluster(t, func(t *testing.T, c *testCluster) {
		c.check()
		c.stop(1)
		c.check()

		c.start(1)
		c.await("member 1 deletes its released replica", func() bool { return !c.hasDirectory(1) })
		c.stop(2)
		c.check()
		if a := c.assignmentAt(1); !a.Want.has(1) {
			t.Fatalf("shard 0 is on %v, want it back on the idle member 1", a)
		}

		// The logs now replay plans in which member 1 founds the shard, and plans in which it is released.
		// Without member 3, the shard needs that member's copy.
		c.stop(1, 3, 4, 5)
		c.start(1, 4, 5)
		c.check()
	})
}

func TestFoundingSurvivesLossOfFounder(t *testing.T) {
	t.Run("it stops before its offer is accepted", func(t *testing.T) {
		withCluster(t, func(t *testing.T, c *testCluster) {
			c.await("member 1 founds shard 0", func() bool { return c.hasDirectory(1) })
			c.stop(1)
			c.check()
		})
	})

	t.Run("it loses its disk while it adds voters", func(t *testing.T) {
		withCluster(t, func(t *testing.T, c *testCluster) {
			c.await("shard 0 has two voters", func() bool { return len(c.votersAt(1)) == 2 })
			if _, err := c.running[1].keepers[0].servingReplica(); err == nil {
				t.Error("shard 0 serves clients before it has its replicas")
			}
			c.replaceDisks(1)
			c.check()
		})
	})
}

func TestMoveSurvivesLossOfNewcomer(t *testing.T) {
	withCluster(t, func(t *testing.T, c *testCluster) {
		c.check()

		// The members 3 and 5 share no shard, so every shard keeps its majority whenever they stop.
		replica := c.running[2].keepers[2].replica.Load()
		c.stop(3)
		c.await("member 5 votes in shard 2", func() bool { return members(replica.State().View.Voters).has(5) })
		c.stop(5)
		c.check()
	})
}

func TestShardContinuesWhenItsMajorityReturns(t *testing.T) {
	withCluster(t, func(t *testing.T, c *testCluster) {
		c.check()
		c.stop(1, 2)
		c.checkUnavailable()

		// The layout no longer wants member 2, but the shards need its copies and votes.
		c.start(2)
		c.check()
	})
}

func TestShardIsNotFoundedAgainAfterLossOfDisks(t *testing.T) {
	withCluster(t, func(t *testing.T, c *testCluster) {
		c.check()
		before := c.running[3].top.localPlan()
		c.replaceDisks(1, 2)
		c.checkUnavailable()

		c.recoverAll(before)
		c.check()
	})
}

func TestRecoveryIsRefusedAtOutdatedReplica(t *testing.T) {
	withCluster(t, func(t *testing.T, c *testCluster) {
		c.check()

		// Member 4 does not start its replica, so the move ends after the removal of member 1.
		newcomer := c.running[4].keepers[0]
		c.must(newcomer.lock(c.ctx))
		c.stop(1)
		c.await("member 1 no longer votes in shard 0", func() bool { return !c.votersAt(3).has(1) })
		c.must(c.load.awaitProgress(c.ctx))
		c.stop(2)
		newcomer.unlock()

		c.start(1)
		c.checkUnavailable()
		checkError(t, c.client.recoverShard(c.ctx, 0, 1), "recover with --id=3")
	})
}

// The other members relay the top-level group around the cut links. Shard 0 continues without member 1.
func TestRecoveryIsRefusedAtReplicaThatIsCutOffFromWorkingMajority(t *testing.T) {
	withCluster(t, func(t *testing.T, c *testCluster) {
		c.check()
		c.network.Cut(c.peers[1], c.peers[2])
		c.network.Cut(c.peers[1], c.peers[3])
		checkError(t, c.client.recoverShard(c.ctx, 0, 1), "member 2 is running")

		c.network.Heal()
		c.check()
	})
}

func TestOldReplicasContinueIfSurvivorIsLostDuringRecovery(t *testing.T) {
	withCluster(t, func(t *testing.T, c *testCluster) {
		c.check()
		c.stop(1, 2)
		c.must(c.client.recoverShard(c.ctx, 0, 3))

		c.replaceDisks(3)
		c.start(1, 2)
		c.check()
	})
}

// This is the negative control. It really loses writes, by recovering from a member that has missed them.
func TestCheckerFindsWritesThatRecoveryHasLost(t *testing.T) {
	withCluster(t, func(t *testing.T, c *testCluster) {
		c.check()
		k := c.running[3].keepers[0]
		c.must(k.lock(c.ctx))
		k.stopReplica()
		c.must(c.load.awaitProgress(c.ctx))
		c.load.stop()

		c.stop(1, 2)
		k.unlock()
		c.await("member 3 runs its replica again", func() bool { return k.replica.Load() != nil })
		c.must(c.client.recoverShard(c.ctx, 0, 3))
		if err := c.load.verify(c.ctx); !errors.Is(err, errLostWrite) {
			t.Errorf("verify returned %v, want %v", err, errLostWrite)
		}
	})
}
