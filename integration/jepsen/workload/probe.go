package workload

import (
	"context"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/history"
)

const (
	// Probe is the workload name of the writes that measure when the cluster is available. The
	// regular clients cannot measure that, because all of them block for Timeout when a leader
	// fails with their requests in flight.
	Probe = "probe"
	// probeInterval is the time between the starts of two probes. Probes go to the members in turn
	// and do not wait for earlier probes.
	probeInterval = 20 * time.Millisecond
)

func writeProbe(ctx context.Context, c *Client, op *history.Op) error {
	_, err := c.request(ctx, op, clientv3.OpPut(Probe, ""))
	return err
}

func (l *Load) probe(ctx context.Context, stop <-chan struct{}) {
	var wg sync.WaitGroup
	defer wg.Wait()
	tick := time.NewTicker(probeInterval)
	defer tick.Stop()
	for i := 0; ; i++ {
		select {
		case <-tick.C:
			wg.Go(func() {
				l.newProcess().do(ctx, i%l.activeMembers(), &history.Op{Workload: Probe, F: "write"}, writeProbe)
			})
		case <-stop:
			return
		case <-ctx.Done():
			return
		}
	}
}
