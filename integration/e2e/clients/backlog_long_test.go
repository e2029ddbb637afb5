//go:build long

package clients

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// While a member installs a snapshot, its commit index is far ahead of its applied index, and etcd refuses
// writes. The test is repeated until a write arrives in that interval.
func TestWriteRefusedDuringABriefBacklogIsRepeated(t *testing.T) {
	const maxRounds = 10

	c := start(t, cluster.Config{Args: []string{"--snapshot-count=1000", "--snapshot-catchup-entries=5"}})
	leader, followers := c.roles()
	behind := followers[0]

	refusedToClient := 0
	for range maxRounds {
		c.check(behind.Pause())
		c.exceedBacklog(leader)
		c.check(behind.Resume())

		refusedToClient += c.writeWhileCatchingUp(behind)
		if c.countRefusedPuts(behind) > refusedToClient {
			return
		}
	}
	t.Errorf("etcd refused %d puts, and the client saw %d refusals, want fewer",
		c.countRefusedPuts(behind), refusedToClient)
}

// exceedBacklog commits more entries than raft keeps in flight and etcd leaves unapplied, taken together.
func (c *testCluster) exceedBacklog(m *cluster.Member) {
	const sequentialWrites, writers, writesPerWriter = 700, 64, 100

	cli := c.client(m)
	write := func(count int) {
		for range count {
			if _, err := cli.Put(c.ctx, "filler", ""); err != nil {
				c.t.Error(err)
				return
			}
		}
	}

	write(sequentialWrites)

	var writing sync.WaitGroup
	for range writers {
		writing.Go(func() { write(writesPerWriter) })
	}
	writing.Wait()
}

// writeWhileCatchingUp sends m a put every millisecond until it serves a linearizable read, and returns the
// number of puts that failed with "too many requests".
func (c *testCluster) writeWhileCatchingUp(m *cluster.Member) int {
	const maxPuts = 2000

	cli := c.client(m)
	var refused atomic.Int64
	put := func() {
		if _, err := cli.Put(c.ctx, "during", ""); errors.Is(err, rpctypes.ErrTooManyRequests) {
			refused.Add(1)
		}
	}

	var caughtUp atomic.Bool
	var writing sync.WaitGroup
	writing.Go(func() {
		for i := 0; i < maxPuts && !caughtUp.Load(); i++ {
			writing.Go(put)
			time.Sleep(time.Millisecond)
		}
	})

	c.await("the member to catch up", func(ctx context.Context) bool {
		return errorOf(cli.Get(ctx, "filler")) == nil
	})
	caughtUp.Store(true)
	writing.Wait()
	return int(refused.Load())
}

// countRefusedPuts returns how many puts etcd has refused at m because of its backlog. It gives them no
// status code.
func (c *testCluster) countRefusedPuts(m *cluster.Member) int {
	const series = `grpc_server_handled_total{grpc_code="Unknown",grpc_method="Put",` +
		`grpc_service="etcdserverpb.KV",grpc_type="unary"} `

	_, rest, _ := strings.Cut(c.metrics(c.ctx, m), series)
	value, _, _ := strings.Cut(rest, "\n")
	n, err := strconv.Atoi(value)
	c.check(err)
	return n
}
