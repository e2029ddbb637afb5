//go:build e2e

package clients

import (
	"context"
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A keepAlive is a stream like that of clientv3's KeepAlive, which is not opened again after an error.
type keepAlive struct {
	*testCluster
	stream pb.Lease_LeaseKeepAliveClient
}

func (c *testCluster) openKeepAlive(cli *clientv3.Client) keepAlive {
	c.t.Helper()
	stream, err := pb.NewLeaseClient(cli.ActiveConnection()).LeaseKeepAlive(clientv3.WithRequireLeader(c.ctx))
	c.check(err)
	return keepAlive{testCluster: c, stream: stream}
}

func (k keepAlive) request(id clientv3.LeaseID) {
	_ = k.stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(id)}) // Recv reports the error.
}

// renew expects the next response to answer its request.
func (k keepAlive) renew(id clientv3.LeaseID) {
	k.t.Helper()
	k.request(id)
	response, err := k.stream.Recv()
	if err != nil || response.ID != int64(id) || response.TTL != longTTL {
		k.t.Fatalf("got %v, %v, want a renewal of lease %d", response, err, id)
	}
}

func TestFollowerForwardsRenewalsWhileItSyncsANewTerm(t *testing.T) {
	t.Parallel()
	c, disks := startWithDisks(t)
	leader, followers := c.roles()
	slow := followers[0]
	cli := c.connected(slow)
	lease := c.grant(cli)
	renewals := c.openKeepAlive(cli)
	renewals.renew(lease)
	watch := cli.Watch(clientv3.WithRequireLeader(c.ctx), "any", clientv3.WithCreatedNotify())
	<-watch

	// The follower campaigns, but cannot ask for votes. Its term is then above that of the leader.
	slowID := c.idOf(slow)
	disks[slow].Stall()
	transfer, abandon := context.WithCancel(c.ctx)
	defer abandon()
	atLeader := c.client(leader)
	go func() { _, _ = atLeader.MoveLeader(transfer, slowID) }()

	// As in stock etcd, the watch ends after three election timeouts without a leader.
	if response := <-watch; !errors.Is(response.Err(), rpctypes.ErrNoLeader) {
		t.Fatalf("the watch ended with %v, want ErrNoLeader", response.Err())
	}
	abandon()
	renewals.renew(lease)

	c.check(errorOf(atLeader.MoveLeader(c.ctx, c.idOf(followers[1]))))
	renewals.renew(lease)
	c.openKeepAlive(cli).renew(lease)
	c.check(disks[slow].Delayed())
}

func TestDeposedLeaderForwardsRenewalsWhileItsDiskHangs(t *testing.T) {
	t.Parallel()
	c, disks := startWithDisks(t)
	leader, followers := c.roles()
	leaderID := c.idOf(leader)
	cli := c.connected(leader)
	lease := c.grant(cli)

	disks[leader].Stall()
	go func() { _, _ = cli.Put(c.ctx, "never synced", "") }()
	c.awaitSuccessor(followers[0], leaderID)

	c.openKeepAlive(cli).renew(lease)
	c.check(disks[leader].Delayed())
}

func TestRenewalThatWaitsForTheApplyLoopHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	c, defragment := startForDefragmentation(t, "--dv-disable=leader-transfer")
	leader, followers := c.roles()
	direct := c.connected(leader)
	forwarding := c.connected(followers[0])
	live := c.grant(direct)

	defragment(leader)
	unapplied := c.grant(forwarding)

	for _, cli := range []*clientv3.Client{forwarding, direct} {
		renewals := c.openKeepAlive(cli)
		for range 3 {
			renewals.request(unapplied)
			renewals.renew(live)
		}
	}
}
