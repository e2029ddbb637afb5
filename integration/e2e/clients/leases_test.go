//go:build e2e

package clients

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// longTTL is a lease TTL, in seconds, that outlasts any test.
const longTTL = 600

// If each renewal of a stream waited for a disk sync of its own, most of the leases in this test would
// expire before being renewed.
func TestRenewedLeasesDoNotExpireWhenDiskIsSlow(t *testing.T) {
	const leases, ttl, syncTime = 40, 4, 400 * time.Millisecond
	testenv.Require(t, testenv.Kernel(5, 8))
	for name, cfg := range map[string]cluster.Config{
		"three members": {},
		"a stock voter": {},
		"one member":    {Size: 1},
		"mode off":      {Size: 1, Args: []string{"--dv-mode=off"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var disks fault.SyncGate
			cfg.Placement = placeBehind(&disks)
			c := start(t, cfg)
			leader, followers := c.roles()
			if name == "a stock voter" {
				c.switchOff(followers[0], leader)
			}
			cli := c.client(leader)
			for i := range leases {
				lease, err := cli.Grant(c.ctx, ttl)
				c.check(err)
				_, err = cli.Put(c.ctx, fmt.Sprint("lock/", i), "", clientv3.WithLease(lease.ID))
				c.check(err)
				_, err = cli.KeepAlive(c.ctx, lease.ID)
				c.check(err)
			}
			disks.SlowDown(syncTime)
			// A second writer keeps the disk busy between the writes of the first.
			busy, stop := context.WithCancel(c.ctx)
			var writer sync.WaitGroup
			defer writer.Wait()
			defer stop()
			writer.Go(func() {
				for tick := time.Tick(syncTime / 4); busy.Err() == nil; <-tick {
					writer.Go(func() { _, _ = cli.Put(busy, "busy", "") })
				}
			})
			for end := time.Now().Add(2 * ttl * time.Second); time.Now().Before(end); {
				_, err := cli.Put(c.ctx, "other", "")
				c.check(err)
			}
			c.check(disks.Delayed())
			disks.Resume()
			left, err := cli.Get(c.ctx, "lock/", clientv3.WithPrefix(), clientv3.WithCountOnly())
			c.check(err)
			if left.Count != leases {
				t.Errorf("only %d of %d leases survived the slow disk", left.Count, leases)
			}
		})
	}
}

func TestDeposedLeaderGivesNoWrongAnswersAboutLeases(t *testing.T) {
	t.Parallel()
	c := startEmulated(t, 0)
	c.awaitFastElections()
	leader, followers := c.roles()
	old, other := c.client(leader), c.client(followers[0])
	revoked, err := old.Grant(c.ctx, longTTL)
	c.check(err)
	// Renew the lease, so that the leader has just confirmed its leadership when it is cut off.
	_, err = old.KeepAliveOnce(c.ctx, revoked.ID)
	c.check(err)

	c.isolate(leader, true)
	c.awaitSuccessor(followers[0], revoked.MemberId)
	granted, err := other.Grant(c.ctx, longTTL)
	c.check(err)
	_, err = other.Revoke(c.ctx, revoked.ID)
	c.check(err)

	// The old leader cannot respond correctly until it is reconnected.
	time.AfterFunc(300*time.Millisecond, func() { c.isolate(leader, false) })

	// If that takes longer than an election timeout, it asks the client to try again, which is no answer.
	answer := func(ask func() error) error {
		for {
			if err := ask(); !errors.Is(err, rpctypes.ErrLeaderChanged) {
				return err
			}
		}
	}
	renew := func(id clientv3.LeaseID) error { return errorOf(old.KeepAliveOnce(c.ctx, id)) }

	results := make(chan error)
	go func() { results <- renew(granted.ID) }()
	go func() {
		results <- answer(func() error {
			r, err := old.TimeToLive(c.ctx, granted.ID)
			if err == nil && r.TTL < 0 {
				return rpctypes.ErrLeaseNotFound
			}
			return err
		})
	}()
	if err := renew(revoked.ID); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
		t.Errorf("renewing a revoked lease returned %v, want ErrLeaseNotFound", err)
	}
	if err := errors.Join(<-results, <-results); err != nil {
		t.Errorf("the old leader failed a request for a lease that its successor granted: %v", err)
	}
}

// A leader that is cut off must end its keep-alive streams with an error, so that clientv3 reopens
// them at the next endpoint.
func TestIsolatedLeaderEndsKeepAliveStreams(t *testing.T) {
	t.Parallel()
	c := startEmulated(t, 0)
	c.awaitFastElections()
	leader, followers := c.roles()
	cli := c.client(leader)
	lease, err := cli.Grant(c.ctx, longTTL)
	c.check(err)
	stream, err := pb.NewLeaseClient(cli.ActiveConnection()).LeaseKeepAlive(c.ctx)
	c.check(err)
	c.isolate(leader, true)
	c.awaitSuccessor(followers[0], lease.MemberId)
	c.check(stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease.ID)}))
	// If raft has already made the leader step down, etcd itself reports that there is no leader.
	_, err = stream.Recv()
	sentAway := status.Code(err) == codes.Unavailable && strings.Contains(err.Error(), unconfirmedMessage)
	if !sentAway && !errors.Is(err, rpctypes.ErrGRPCNoLeader) {
		t.Errorf("got %v, want the code Unavailable and %q", err, unconfirmedMessage)
	}
}

func TestLeaderResumedAfterPauseRevokesNoLiveLease(t *testing.T) {
	t.Parallel()
	const ttl = 3
	c := start(t, cluster.Config{})
	leader, followers := c.roles()
	other := c.client(followers...)
	live, err := other.Grant(c.ctx, ttl)
	c.check(err)
	abandoned, err := other.Grant(c.ctx, ttl)
	c.check(err)
	before, err := leader.Status(c.ctx)
	c.check(err)

	c.check(leader.Pause())
	c.awaitSuccessor(followers[0], before.Leader)
	renewals, err := other.KeepAlive(c.ctx, live.ID)
	c.check(err)
	c.awaitExpiry(other, abandoned.ID) // By now the old leader's copies of both leases have expired.
	c.check(leader.Resume())

	// Wait for another lease to expire, which takes longer than the lessor's 500 ms scan interval.
	abandoned, err = other.Grant(c.ctx, 2)
	c.check(err)
	c.awaitExpiry(other, abandoned.ID)
	if r, err := other.TimeToLive(c.ctx, live.ID); err != nil || r.TTL < 0 {
		t.Errorf("a lease expired although the client had renewed it %d times: %v", len(renewals), err)
	}
}

func (c *testCluster) awaitExpiry(cli *clientv3.Client, id clientv3.LeaseID) {
	c.t.Helper()
	c.await("an abandoned lease to expire", func(ctx context.Context) bool {
		r, err := cli.TimeToLive(ctx, id)
		return err == nil && r.GrantedTTL == 0
	})
}

// switchOff restarts a follower as stock etcd, and makes sure that leader still leads.
func (c *testCluster) switchOff(follower, leader *cluster.Member) {
	c.t.Helper()
	c.SetArgs([]string{"--dv-mode=off"})
	follower.Stop()
	c.check(follower.Restart(c.ctx))
	c.check(c.MoveLeader(c.ctx, leader))
}

// Stock etcd renews the lease, because its raft loop has ticked since the pause.
func TestDeposedLeaderBesideAStockVoterAcknowledgesNoRenewal(t *testing.T) {
	t.Parallel()
	c := startEmulated(t, 0)
	leader, followers := c.roles()
	c.switchOff(followers[0], leader)

	leaderID := c.idOf(leader)
	cli := c.connected(leader)
	lease := c.grant(cli)
	renewals := c.openKeepAlive(cli)
	renewals.renew(lease)

	c.check(leader.Pause())
	c.isolate(leader, true)
	c.awaitSuccessor(followers[0], leaderID)
	other := c.client(followers[0])
	c.check(errorOf(other.Revoke(c.ctx, lease)))

	// The old leader may answer for an election timeout after its last probe. Another lease outlasts that.
	abandoned, err := other.Grant(c.ctx, 2)
	c.check(err)
	c.awaitExpiry(other, abandoned.ID)

	c.check(leader.Resume())
	renewals.request(lease)
	if response, err := renewals.stream.Recv(); err == nil {
		t.Errorf("the deposed leader answered %v, want an error", response)
	}
}
