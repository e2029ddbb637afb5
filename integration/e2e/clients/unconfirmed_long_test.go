//go:build long

package clients

import (
	"context"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// hideClientv3 is a stream interceptor that removes the header by which a member recognizes clientv3.
func hideClientv3(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	open grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	md, _ := metadata.FromOutgoingContext(ctx)
	md.Delete(rpctypes.MetadataClientAPIVersionKey)
	return open(metadata.NewOutgoingContext(ctx, md), desc, conn, method, opts...)
}

// renewingAt returns a client whose keep-alive stream is open at m, and whose next one will be at next.
// The client gives up a lease whose first renewal takes eight seconds.
func (c *testCluster) renewingAt(m, next *cluster.Member, opts ...grpc.DialOption) *clientv3.Client {
	c.t.Helper()
	cli, err := clientv3.New(clientv3.Config{
		Endpoints:   c.client(m).Endpoints(),
		DialTimeout: 7 * time.Second, // clientv3 waits a second longer for a first renewal.
		DialOptions: opts,
		Logger:      zap.NewNop(),
	})
	c.check(err)
	c.t.Cleanup(func() { cli.Close() })

	lease, err := cli.Grant(c.ctx, longTTL)
	c.check(err)
	renewals, err := cli.KeepAlive(c.ctx, lease.ID)
	c.check(err)
	if <-renewals == nil {
		c.t.Fatal("a lease was not renewed in a healthy cluster")
	}

	cli.SetEndpoints(c.client(next).Endpoints()...)
	return cli
}

// clientv3 never leaves a stream that is silent, and a session ends when KeepAlive closes its channel. With
// this election timeout, the leader sends clientv3 away after 4 s. etcd itself would take at least 12 s.
func TestClientv3KeepsItsSessionWhenLeaderIsIsolated(t *testing.T) {
	t.Parallel()
	c := startEmulated(t, 0, "--election-timeout=4000", "--dv-suspect-after=50ms")
	c.awaitFastElections()
	leader, followers := c.roles()
	recognized := c.renewingAt(leader, followers[0])
	control := c.renewingAt(leader, followers[0], grpc.WithChainStreamInterceptor(hideClientv3))
	lease, err := c.client(leader).Grant(c.ctx, longTTL)
	c.check(err)

	// A grant by the successor is committed only after the old leader's confirmation has expired.
	c.isolate(leader, true)
	c.check(errorOf(c.client(followers[0]).Grant(c.ctx, longTTL)))

	session, err := recognized.KeepAlive(c.ctx, lease.ID)
	c.check(err)
	controlSession, err := control.KeepAlive(c.ctx, lease.ID)
	c.check(err)

	switch renewal := <-session; {
	case renewal == nil:
		t.Error("clientv3 lost its session")
	case renewal.MemberId == lease.MemberId:
		t.Error("the isolated leader renewed the lease")
	}
	if renewal := <-controlSession; renewal != nil {
		t.Errorf("negative control: a client that is not sent away got the renewal %v", renewal)
	}
}
