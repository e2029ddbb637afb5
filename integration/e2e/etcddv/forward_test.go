//go:build e2e

package etcddv

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// forwarding is a cluster with a lease and a learner, so that a follower can be sent each kind of
// request that it forwards to the leader.
type forwarding struct {
	leader, follower int
	members          []*cluster.Member
	leases           pb.LeaseClient // These clients connect to the follower. Unlike clientv3, they do not retry.
	membership       pb.ClusterClient
	lease            int64
	learner          uint64 // added but never started
}

func startForwarding(t *testing.T, cfg cluster.Config) *forwarding {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	cfg.Binary, cfg.Args = binary(t, cluster.EtcdDV), []string{"--strict-reconfig-check=false"}
	c, err := cluster.New(t.Context(), cfg)
	check(err)
	t.Cleanup(c.Close)
	cli, err := c.Client()
	check(err)
	defer cli.Close()
	lease, err := cli.Grant(t.Context(), 600)
	check(err)
	added, err := cli.MemberAddAsLearner(t.Context(), []string{"http://127.0.0.1:1"})
	check(err)
	leader, err := c.Leader(t.Context())
	check(err)

	f := &forwarding{members: c.Members(), lease: int64(lease.ID), learner: added.Member.ID}
	f.leader = slices.Index(f.members, leader)
	f.follower = (f.leader + 1) % len(f.members)
	follower, err := f.members[f.follower].Client()
	check(err)
	t.Cleanup(func() { follower.Close() })
	// Wait until the client is connected and the follower has applied the changes above.
	_, err = follower.Get(t.Context(), "key")
	check(err)
	f.leases, f.membership = pb.NewLeaseClient(follower.ActiveConnection()), pb.NewClusterClient(follower.ActiveConnection())
	return f
}

// checkForwarding sends the follower one request of each kind that it forwards, and expects the
// leader's response. Stock etcd would time out if the leader to which it forwards does not respond.
func (f *forwarding) checkForwarding(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		stream, err := f.leases.LeaseKeepAlive(ctx)
		if err == nil {
			err = stream.Send(&pb.LeaseKeepAliveRequest{ID: f.lease})
		}
		var resp *pb.LeaseKeepAliveResponse
		if err == nil {
			resp, err = stream.Recv()
		}
		if resp.GetTTL() <= 0 {
			t.Errorf("LeaseKeepAlive() = %v, %v, want a positive TTL", resp, err)
		}
	})
	wg.Go(func() {
		if resp, err := f.leases.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: f.lease}); resp.GetTTL() <= 0 {
			t.Errorf("LeaseTimeToLive() = %v, %v, want a positive TTL", resp, err)
		}
	})
	wg.Go(func() {
		_, err := f.membership.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: f.learner})
		if !errors.Is(rpctypes.Error(err), rpctypes.ErrMemberLearnerNotReady) {
			t.Errorf("MemberPromote() = %v, want %v", err, rpctypes.ErrMemberLearnerNotReady)
		}
	})
}

func TestForwardedRequestsReachTheSuccessorOfAHungLeader(t *testing.T) {
	f := startForwarding(t, cluster.Config{})
	leader := f.members[f.leader]
	if err := leader.Pause(); err != nil {
		t.Fatal(err)
	}
	defer leader.Kill()
	f.checkForwarding(t)
}

func TestForwardedRequestsReachTheLeaderThroughARelay(t *testing.T) {
	testenv.Require(t, testenv.Bridges()...)
	network, err := netns.New(t.Context(), 3)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { network.Close() })
	f := startForwarding(t, cluster.Config{Placement: network.Placement})
	if err := network.Cut(t.Context(), netns.Both(f.leader, f.follower)); err != nil {
		t.Fatal(err)
	}
	f.checkForwarding(t) // these requests are in flight while the route changes
	f.checkForwarding(t)
}
