//go:build long

package scenario

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
)

const (
	// A follower misses backlogEntries values of backlogValueBytes. These are too few entries for etcd to
	// send a snapshot, so raft passes all 300 MB to the transport at once when the follower returns.
	backlogEntries    = 1000
	backlogValueBytes = 300_000

	// catchUpTimeout bounds the time in which the follower must catch up.
	catchUpTimeout = 2 * time.Minute
	// catchUpPutInterval is the pause between the puts that are timed while the follower catches up.
	catchUpPutInterval = 10 * time.Millisecond
	// catchUpMargin is how much longer than with stock etcd the slowest of these puts may take.
	catchUpMargin = 500 * time.Millisecond
)

// A catchUp describes what a client of the leader saw while a follower caught up.
type catchUp struct {
	took       time.Duration
	slowestPut time.Duration
	newTerms   uint64
}

// This test needs an idle machine.
func TestReturningFollowerWithLargeBacklogDoesNotStallLeader(t *testing.T) {
	var stock catchUp
	t.Run("stock", func(t *testing.T) {
		stock = measureCatchUp(t, cluster.Config{Binary: build(t, cluster.Etcd)})
	})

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
	t.Cleanup(c.Close)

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
