//go:build long

package scenario

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
)

const (
	// A follower misses backlogEntries values of backlogValueBytes. These are too few entries for etcd to
	// send a snapshot, so the follower receives all 300 MB as appends.
	backlogEntries    = 1000
	backlogValueBytes = 300_000

	// catchUpTimeout bounds the time in which the follower must catch up.
	catchUpTimeout = 2 * time.Minute
	// catchUpPutInterval is the pause between the puts that are timed while the follower catches up.
	catchUpPutInterval = 10 * time.Millisecond
	// catchUpMargin is how much longer than with stock etcd the slowest of these puts may take.
	catchUpMargin = 500 * time.Millisecond
	// catchUpRatio is how many times as long as with stock etcd the follower may take.
	catchUpRatio = 3

	// burstValueBytes is the size of each of the concurrent puts of a burst.
	burstValueBytes = 1 << 20
)

// A catchUp describes what a client of the leader saw while a follower caught up.
type catchUp struct {
	took       time.Duration
	slowestPut time.Duration
	newTerms   uint64
}

// This test needs an idle machine.
func TestReturningFollowerWithLargeBacklogDoesNotStallLeader(t *testing.T) {
	stock := measureCatchUp(t, cluster.Config{Binary: build(t, cluster.Etcd)})

	dv := build(t, cluster.EtcdDV)
	for name, cfg := range map[string]cluster.Config{
		"default": {Binary: dv},
		"ordered": {Binary: dv, Args: []string{"--dv-delivery=ordered"}},
		"strict":  {Binary: dv, Args: []string{"--dv-audit=strict"}, PeerTLS: true},
	} {
		t.Run(name, func(t *testing.T) {
			got := measureCatchUp(t, cfg)
			if got.slowestPut > stock.slowestPut+catchUpMargin {
				t.Errorf("the slowest put took %v, against %v with stock etcd", got.slowestPut, stock.slowestPut)
			}
			if got.took > catchUpRatio*stock.took {
				t.Errorf("the follower caught up in %v, against %v with stock etcd", got.took, stock.took)
			}
			if got.newTerms > stock.newTerms {
				t.Errorf("%d terms began, against %d with stock etcd", got.newTerms, stock.newTerms)
			}
		})
	}
}

// measureCatchUp starts a cluster, lets a follower miss the backlog, and writes through the leader until
// that follower has applied it.
func measureCatchUp(t *testing.T, cfg cluster.Config) catchUp {
	c, err := cluster.New(t.Context(), cfg)
	must(t, err)
	defer c.Close()

	leader := c.Members()[0]
	follower := c.Members()[1]
	must(t, c.MoveLeader(t.Context(), leader))
	client, err := c.Client(leader)
	must(t, err)
	defer client.Close()

	follower.Stop()
	value := strings.Repeat("x", backlogValueBytes)
	for range backlogEntries {
		_, err := client.Put(t.Context(), "large", value)
		must(t, err)
	}
	before, err := leader.Status(t.Context())
	must(t, err)

	ctx, cancel := context.WithTimeout(t.Context(), catchUpTimeout)
	defer cancel()
	started := time.Now()
	must(t, follower.Start())

	// A member is ready only after it has applied an entry of its own, which follows the backlog.
	ready := make(chan error, 1)
	go func() { ready <- follower.WaitReady(ctx) }()

	var result catchUp
	for len(ready) == 0 {
		begin := time.Now()
		_, err := client.Put(ctx, "small", "x")
		must(t, err)
		result.slowestPut = max(result.slowestPut, time.Since(begin))
		time.Sleep(catchUpPutInterval)
	}
	must(t, <-ready)
	result.took = time.Since(started)

	after, err := leader.Status(ctx)
	must(t, err)
	result.newTerms = after.RaftTerm - before.RaftTerm

	t.Logf("caught up in %v with %d new terms; the slowest put took %v", result.took, result.newTerms, result.slowestPut)
	return result
}

// A burst is many times larger than the queue to a peer. This test needs an idle machine.
func TestBurstOfLargePutsFailsNoMoreOftenThanWithStockEtcd(t *testing.T) {
	for _, c := range []struct {
		name   string
		size   int
		member int
		puts   int
		flags  []string
		ratio  float64 // how many times as long as with stock etcd the burst may take
	}{
		{name: "leader", size: 3, member: 0, puts: 120, ratio: 2},
		{name: "follower", size: 3, member: 1, puts: 120, ratio: 2},
		// With ordered delivery, each member hashes the frames as well as the entries.
		{name: "ordered", size: 5, member: 0, puts: 50, ratio: 4, flags: []string{"--dv-delivery=ordered"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			cfg := cluster.Config{Binary: build(t, cluster.Etcd), Size: c.size}
			stock, stockTimeouts := timeBurst(t, cfg, c.member, c.puts)

			cfg.Binary = build(t, cluster.EtcdDV)
			cfg.Args = c.flags
			dv, timeouts := timeBurst(t, cfg, c.member, c.puts)

			if timeouts > stockTimeouts {
				t.Errorf("%d puts timed out, against %d with stock etcd", timeouts, stockTimeouts)
			}
			if dv.Seconds() > c.ratio*stock.Seconds() {
				t.Errorf("the burst took %v, want at most %v times stock etcd's %v", dv, c.ratio, stock)
			}
		})
	}
}

// timeBurst starts a cluster that its first member leads, sends a burst through the given member, and returns
// the time until that member has applied every put, and the number of puts that timed out. Those must still take
// effect.
func timeBurst(t *testing.T, cfg cluster.Config, member, count int) (time.Duration, int64) {
	c, err := cluster.New(t.Context(), cfg)
	must(t, err)
	defer c.Close()

	leader := c.Members()[0]
	must(t, c.MoveLeader(t.Context(), leader))
	client, err := c.Client(c.Members()[member])
	must(t, err)
	defer client.Close()

	// The member must know the new leader, or stock etcd would drop proposals.
	before, err := client.Get(t.Context(), "large")
	must(t, err)

	value := strings.Repeat("x", burstValueBytes)
	started := time.Now()
	var late atomic.Int64
	var puts sync.WaitGroup
	for range count {
		puts.Go(func() {
			_, err := client.Put(t.Context(), "large", value)
			if errors.Is(err, rpctypes.ErrTimeout) {
				late.Add(1)
			} else if err != nil {
				t.Errorf("a put failed: %v", err)
			}
		})
	}
	puts.Wait()

	poll.Until(t, "every put has been applied", func() bool {
		status, err := c.Members()[member].Status(t.Context())
		return err == nil && status.Header.Revision == before.Header.Revision+int64(count)
	})
	took := time.Since(started)

	server := filepath.Base(cfg.Binary)
	t.Logf("%s: %d puts took %v, and %d of them timed out", server, count, took, late.Load())
	return took, late.Load()
}
