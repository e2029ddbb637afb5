package workload

import (
	"context"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/history"
)

const (
	// Probe is the workload of the writes that tell when the cluster takes writes. Clients cannot: when a leader
	// is lost with a request of each, they all wait for their Timeout.
	Probe = "probe"
	// probeInterval so often one begins, through the next member, whether earlier ones have ended or not.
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
