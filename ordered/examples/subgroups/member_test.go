package main

import (
	"fmt"
	"strings"
	"testing"
)

// recoverAll recovers the shards that have lost their majority with the members 1 and 2.
func (c *testCluster) recoverAll(before plan) {
	c.t.Helper()
	results := make(chan error, numShards)
	for shard, a := range before.Shards {
		survivors := a.Want.without(1, 2)
		if len(survivors) > 1 {
			results <- nil
			continue
		}
		go func() { results <- c.client.recoverShard(c.ctx, shard, survivors[0]) }()
	}

	for range numShards {
		c.must(<-results)
	}
}

func TestOperatorRecoversShardFromSurvivor(t *testing.T) {
	withCluster(t, func(t *testing.T, c *testCluster) {
		c.check()
		before := c.running[3].top.localPlan()
		checkError(t, c.client.recoverShard(c.ctx, 0, 3), "needs no recovery")
		checkError(t, c.client.recoverShard(c.ctx, 0, 4), "runs no replica")

		c.stop(1, 2)
		c.checkUnavailable()
		checkError(t, c.client.recoverShard(c.ctx, 0, 4), "recover with --id=3")
		c.recoverAll(before)
		c.check()

		// These members are a majority of the old generation, which must not run again.
		c.start(1, 2)
		c.check()
		if voters := c.votersAt(1); voters != nil {
			t.Errorf("member 1 runs shard 0 with the voters %v, want no replica", voters)
		}
		if !c.hasDirectory(1) {
			t.Error("member 1 has deleted the old generation, which may have the only copy of a write")
		}
	})
}

func TestCommandsRejectBadArguments(t *testing.T) {
	const peers = "--peers=127.0.0.1:1,127.0.0.1:2,127.0.0.1:3"
	checkError(t, run(t.Context(), []string{"put", peers, "key", "\xff"}, t.Output()), "not UTF-8")
	checkError(t, run(t.Context(), []string{"recover", peers, "--id=4", "0"}, t.Output()), "--id is 4")
}

func TestSharesOfReplicasAddUp(t *testing.T) {
	const keys = 100
	replicas := members{2, 5, 7}

	total := 0
	for _, id := range replicas {
		s := newStore(id)
		for i := range keys {
			s.values[fmt.Sprint(i)] = ""
		}
		total += s.countShare(replicas)
	}
	if total != keys {
		t.Errorf("the shares add up to %d, want %d", total, keys)
	}
}

func checkError(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("error = %v, want one that contains %q", err, want)
	}
}
