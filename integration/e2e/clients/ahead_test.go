//go:build e2e

package clients

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/verify"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// The load of these tests keeps every member syncing one write while another is committed.
const (
	aheadSyncTime = 20 * time.Millisecond
	aheadWriters  = 6
)

// startWithSlowDisks starts a cluster that takes snapshots and commits its databases frequently. Its members
// check their data directories when they stop.
func startWithSlowDisks(t *testing.T) *testCluster {
	t.Helper()
	testenv.Require(t, testenv.Kernel(5, 8))

	var disks fault.SyncGate
	disks.SlowDown(aheadSyncTime)
	return start(t, cluster.Config{
		Placement: placeBehind(&disks),
		Env:       map[string]string{"ETCD_VERIFY": "all"},
		Args:      []string{"--snapshot-count=50", "--snapshot-catchup-entries=1", "--backend-batch-interval=10ms"},
	})
}

// startWriters writes new keys through the members until stop is called.
func (c *testCluster) startWriters(writes *ledger.Ledger, members ...*cluster.Member) (stop func()) {
	ctx, cancel := context.WithCancel(c.ctx)
	var writers sync.WaitGroup
	for writer := range aheadWriters {
		cli := c.client(members[writer%len(members)])
		writers.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				// The ledger records which writes succeed.
				_, _ = writes.Put(ctx, cli, fmt.Sprint(writes.Prefix(), writer, "/", n), 1)
			}
		})
	}

	stop = func() {
		cancel()
		writers.Wait()
	}
	c.t.Cleanup(stop)
	return stop
}

// awaitApplyingAhead waits until the present process of m has applied an entry ahead.
func (c *testCluster) awaitApplyingAhead(m *cluster.Member) {
	c.t.Helper()
	const series = "\nraftdv_entries_applied_ahead_total "
	c.await(m.Name+" to apply ahead", func(context.Context) bool {
		metrics := c.metrics(c.ctx, m)
		return strings.Contains(metrics, series) && !strings.Contains(metrics, series+"0\n")
	})
}

// wantSameData checks that all members have all acknowledged writes and the same keys, and that none has crashed.
func (c *testCluster) wantSameData(writes *ledger.Ledger) {
	c.t.Helper()
	last, err := c.client().Put(c.ctx, "last", "")
	c.check(err)

	hashes := map[uint32][]string{}
	for _, m := range c.Members() {
		cli := c.client(m)
		c.check(writes.Verify(c.ctx, cli))

		var hash *clientv3.HashKVResponse
		hash, err = cli.HashKV(c.ctx, cli.Endpoints()[0], last.Header.Revision)
		c.check(err)
		hashes[hash.Hash] = append(hashes[hash.Hash], m.Name)

		if c.countInLog(m, "\npanic: ")+c.countInLog(m, `"level":"fatal"`) > 0 {
			c.t.Errorf("%s has crashed:\n%s", m.Name, m.LogTail())
		}
	}

	if len(hashes) != 1 {
		c.t.Errorf("the members have different hashes: %v", hashes)
	}
}

// etcd's check of a stopped member fails if the database is ahead of the commit index in the WAL. The member
// misses enough writes meanwhile to need a snapshot, which a leader that applies ahead must send.
func TestMemberThatAppliesAheadStopsCleanly(t *testing.T) {
	t.Parallel()
	const restarts = 5
	c := startWithSlowDisks(t)
	leader, followers := c.roles()
	restarted := followers[0]

	writes := ledger.New("ledger/")
	stop := c.startWriters(writes, leader, followers[1])
	c.awaitApplyingAhead(leader)

	for range restarts {
		c.awaitApplyingAhead(restarted)
		restarted.Stop()
		if c.countInLog(restarted, "Verification failed") > 0 {
			t.Fatalf("the data directory is inconsistent:\n%s", restarted.LogTail())
		}
		c.check(restarted.Restart(c.ctx))
	}

	stop()
	c.wantSameData(writes)
}

func TestStockEtcdStartsAfterCrashOfMembersThatAppliedAhead(t *testing.T) {
	t.Parallel()
	stock, err := cluster.Build(t.Context(), cluster.Etcd)
	if err != nil {
		t.Fatal(err)
	}
	c := startWithSlowDisks(t)

	writes := ledger.New("ledger/")
	stop := c.startWriters(writes, c.Members()...)
	for !c.crashAhead() {
		c.startAll()
	}
	stop()

	for _, m := range c.Members() {
		m.SetBinary(stock)
	}
	c.startAll()
	c.wantSameData(writes)
}

// crashAhead kills all members while they apply ahead. It reports whether that has left a database ahead of the
// commit index in its WAL.
func (c *testCluster) crashAhead() bool {
	c.t.Helper()
	for _, m := range c.Members() {
		c.awaitApplyingAhead(m)
	}
	for _, m := range c.Members() {
		m.Kill()
	}

	return slices.ContainsFunc(c.Members(), func(m *cluster.Member) bool {
		err := verify.Verify(verify.Config{DataDir: m.DataDir(), Logger: zap.NewNop()})
		return err != nil && strings.Contains(err.Error(), "must be <= WAL.HardState.commit")
	})
}

func (c *testCluster) startAll() {
	c.t.Helper()
	for _, m := range c.Members() {
		c.check(m.Start())
	}
	for _, m := range c.Members() {
		c.check(m.WaitReady(c.ctx))
	}
}
