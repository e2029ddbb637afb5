//go:build e2e

package clients

import (
	"context"
	"fmt"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// acquisitions call Lock and Campaign.
var acquisitions = map[string]func(ctx context.Context, cli *clientv3.Client, name string, lease int64) error{
	"Lock": func(ctx context.Context, cli *clientv3.Client, name string, lease int64) error {
		request := &v3lockpb.LockRequest{Name: []byte(name), Lease: lease}
		return errorOf(v3lockpb.NewLockClient(cli.ActiveConnection()).Lock(ctx, request))
	},
	"Campaign": func(ctx context.Context, cli *clientv3.Client, name string, lease int64) error {
		request := &v3electionpb.CampaignRequest{Name: []byte(name), Lease: lease}
		return errorOf(v3electionpb.NewElectionClient(cli.ActiveConnection()).Campaign(ctx, request))
	},
}

// Stock etcd loses about a third of these races. The tests of internal/etcd/claim force each order of events.
func TestCanceledLockOrCampaignDoesNotReleaseTheNext(t *testing.T) {
	t.Parallel()
	const races = 100
	c := start(t, cluster.Config{})
	_, followers := c.roles()
	clients := []*clientv3.Client{c.connected(followers[0]), c.connected(followers[1])}
	cli := clients[0]
	lease := int64(c.grant(cli))

	count := func(prefix string) int64 {
		resp, err := cli.Get(c.ctx, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
		c.check(err)
		return resp.Count
	}

	for method, acquire := range acquisitions {
		for i := range races {
			name := fmt.Sprint(method, "/", i)
			c.check(errorOf(cli.Put(c.ctx, name+"/holder", "")))

			var calls sync.WaitGroup
			ctx, cancel := context.WithCancel(c.ctx)
			calls.Go(func() { _ = acquire(ctx, cli, name, lease) })
			c.await("the first call's key", func(context.Context) bool { return count(name+"/") == 2 })

			calls.Go(func() { _, _ = clients[1].Delete(c.ctx, name+"/holder") })
			cancel()
			c.check(acquire(c.ctx, clients[i%2], name, lease))
			calls.Wait()
		}

		if held := count(method + "/"); held != races {
			t.Errorf("%d of %d successful calls of %s still have their keys", held, races, method)
		}
	}
}
