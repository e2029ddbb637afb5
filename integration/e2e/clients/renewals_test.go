//go:build e2e

package clients

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/dev/testenv"
)

func (c *testCluster) grant(cli *clientv3.Client) clientv3.LeaseID {
	c.t.Helper()
	lease, err := cli.Grant(c.ctx, longTTL)
	c.check(err)
	return lease.ID
}

// renewTogether sends all renewals on one stream before it reads a response. It returns the TTLs that
// precede the first error.
func (c *testCluster) renewTogether(cli *clientv3.Client, ids ...clientv3.LeaseID) ([]int64, error) {
	c.t.Helper()
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	stream, err := pb.NewLeaseClient(cli.ActiveConnection()).LeaseKeepAlive(ctx)
	c.check(err)

	for _, id := range ids {
		_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(id)}) // Recv reports the error.
	}

	var ttls []int64
	for _, id := range ids {
		response, err := stream.Recv()
		if err != nil {
			return ttls, err
		}
		if response.ID != int64(id) {
			c.t.Fatalf("response %d is for lease %x, want %x", len(ttls), response.ID, id)
		}
		ttls = append(ttls, response.TTL)
	}
	return ttls, nil
}

// With a round trip for each renewal, this test would run into its timeout.
func TestFollowerForwardsRenewalsOfOneStreamTogether(t *testing.T) {
	t.Parallel()
	const pairs, missing = 2500, 42
	c := startEmulated(t, 50*time.Millisecond)
	_, followers := c.roles()
	cli := c.client(followers[0])

	ttls, err := c.renewTogether(cli, slices.Repeat([]clientv3.LeaseID{c.grant(cli), missing}, pairs)...)
	c.check(err)
	if !slices.Equal(ttls, slices.Repeat([]int64{longTTL, 0}, pairs)) {
		t.Errorf("TTLs = %v, want %d and 0 in turn", ttls, longTTL)
	}
}

func TestEachRenewalOfStreamNeedsPermission(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Args: []string{"--bcrypt-cost=4"}})
	admin := c.client(c.Members()...)
	own := c.grant(admin)
	foreign := c.grant(admin)
	c.check(errorOf(admin.Put(c.ctx, "secret", "", clientv3.WithLease(foreign))))
	c.check(errorOf(admin.UserAdd(c.ctx, "user", "password")))
	c.enableAuth(admin)

	const permitted = 100
	ids := append(slices.Repeat([]clientv3.LeaseID{own}, permitted), foreign, own)
	for _, endpoint := range c.Endpoints() {
		cli, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Username: "user", Password: "password"})
		c.check(err)
		ttls, err := c.renewTogether(cli, ids...)
		cli.Close()

		if len(ttls) != permitted || !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
			t.Errorf("%s answered %d renewals and then %v, want %d and a denial", endpoint, len(ttls), err, permitted)
		}
	}
}

// startForDefragmentation starts a cluster, and returns a function that begins a defragmentation of a
// member. The defragmentation lasts until the end of the test.
func startForDefragmentation(t *testing.T, args ...string) (*testCluster, func(*cluster.Member)) {
	testenv.Require(t, testenv.Kernel(5, 8))
	disks := make([]fault.SyncGate, size)
	c := start(t, cluster.Config{
		// Without periodic commits, only the defragmentation syncs the database.
		Args: append([]string{"--backend-batch-interval=1h"}, args...),
		Placement: func(i int, dir string) (cluster.Placement, error) {
			return placeBehind(&disks[i])(i, dir)
		},
	})
	c.awaitFastElections()

	return c, func(m *cluster.Member) {
		cli := c.connected(m)
		c.check(errorOf(cli.Put(c.ctx, "not committed to the database", "")))

		disk := &disks[slices.Index(c.Members(), m)]
		t.Cleanup(disk.Resume)
		disk.StallDatabase()
		go func() { _, _ = cli.Defragment(c.ctx, cli.Endpoints()[0]) }()
		c.await("the defragmentation", func(context.Context) bool {
			return disk.Delayed() == nil && c.countInLog(m, "starting defragment") > 0
		})
	}
}

func TestLeasesAreRenewedWhileLeaderDefragments(t *testing.T) {
	t.Parallel()
	c, defragment := startForDefragmentation(t)
	leader, followers := c.roles()
	direct := c.connected(leader)
	forwarding := c.connected(followers[0])
	lease := c.grant(direct)

	// The leader's apply loop stops at this grant, in the lessor.
	defragment(leader)
	c.grant(forwarding)

	for _, cli := range []*clientv3.Client{forwarding, direct} {
		for _, n := range []int{1, 100} {
			ttls, err := c.renewTogether(cli, slices.Repeat([]clientv3.LeaseID{lease}, n)...)
			if err != nil || slices.Min(ttls) != longTTL {
				t.Fatalf("%d renewals at %s returned %v, %v", n, cli.Endpoints(), ttls, err)
			}
		}
	}
}

func TestDefragmentingMemberIsNotElected(t *testing.T) {
	t.Parallel()
	c, defragment := startForDefragmentation(t)
	leader, followers := c.roles()
	leaderID := c.idOf(leader)

	// With equal logs, the member with the lower ID would be nominated.
	slices.SortFunc(followers, func(a, b *cluster.Member) int { return cmp.Compare(c.idOf(a), c.idOf(b)) })
	healthy := followers[1]
	defragment(followers[0])
	c.grant(c.client(healthy))

	leader.Kill()
	c.awaitSuccessor(healthy, leaderID)

	status, err := healthy.Status(c.ctx)
	c.check(err)
	if status.Leader != status.Header.MemberId {
		t.Errorf("the new leader is %x, which is being defragmented", status.Leader)
	}
}

func TestLeasesAreRenewedWithAuthenticationWhileLeaderDefragments(t *testing.T) {
	t.Parallel()
	testenv.Require(t, testenv.Kernel(5, 8))
	var disk fault.SyncGate
	c := start(t, cluster.Config{
		Size:      1,
		Args:      []string{"--bcrypt-cost=4", "--backend-batch-interval=1h"},
		Placement: placeBehind(&disk),
	})
	t.Cleanup(disk.Resume)

	admin := c.client(c.Members()...)
	lease := c.grant(admin)
	c.check(errorOf(admin.Put(c.ctx, "lock", "", clientv3.WithLease(lease))))
	c.check(errorOf(admin.RoleAdd(c.ctx, "locker")))
	c.check(errorOf(admin.RoleGrantPermission(c.ctx, "locker", "lock", "", clientv3.PermissionType(clientv3.PermWrite))))
	c.check(errorOf(admin.UserAdd(c.ctx, "user", "password")))
	c.check(errorOf(admin.UserGrantRole(c.ctx, "user", "locker")))
	c.check(errorOf(admin.UserAdd(c.ctx, "operator", "password")))
	c.check(errorOf(admin.UserGrantRole(c.ctx, "operator", "root")))
	c.enableAuth(admin)

	login := func(name string) *clientv3.Client {
		cli, err := clientv3.New(clientv3.Config{Endpoints: c.Endpoints(), Username: name, Password: "password"})
		c.check(err)
		t.Cleanup(func() { cli.Close() })
		return cli
	}
	renewals := c.openKeepAlive(login("user"))
	renewals.renew(lease)

	operator := login("operator")
	disk.StallDefragmentation()
	go func() { _, _ = operator.Defragment(c.ctx, c.Endpoints()[0]) }()
	c.await("the defragmentation", func(context.Context) bool { return disk.Delayed() == nil })

	renewals.renew(lease)
}
