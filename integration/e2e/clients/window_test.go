//go:build e2e

package clients

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/task"
)

// The leader and its last follower have a window of nearly three seconds. Fast elections, or the short timeout, let
// the others elect a successor well within that. The short timeout also adds little to the TTLs at that successor.
var (
	longTimeout  = []string{"--election-timeout=3000", "--dv-suspect-after=300ms", "--strict-reconfig-check=false"}
	shortTimeout = []string{"--election-timeout=500", "--strict-reconfig-check=false"}
)

// windowTTL is the shortest TTL, in seconds, that etcd grants with the long timeout.
const windowTTL = 5

// awaitWindow waits until the leader, which cli is connected to, has a window of its last follower.
func (c *testCluster) awaitWindow(cli *clientv3.Client, follower *cluster.Member, id clientv3.LeaseID) {
	c.t.Helper()

	// Listing the keys takes a new assurance. The second follows the file's sync.
	assurances := 0
	c.await("a window", func(ctx context.Context) bool {
		_, missing := os.Stat(filepath.Join(follower.DataDir(), "member", "dv-window"))
		if _, err := cli.TimeToLive(ctx, id, clientv3.WithAttachedKeys()); missing == nil && err == nil {
			assurances++
		}
		return assurances >= 2
	})
}

// keepRenewing renews a lease in the background. The result stops that, and returns when the last acknowledged
// renewal was sent.
func (c *testCluster) keepRenewing(cli *clientv3.Client, id clientv3.LeaseID) (stop func() time.Time) {
	ctx, cancel := context.WithCancel(c.ctx)
	var renewing sync.WaitGroup
	var last time.Time
	renewing.Go(func() {
		for task.Sleep(ctx, 10*time.Millisecond) {
			sent := time.Now()
			if _, err := cli.KeepAliveOnce(ctx, id); err == nil {
				last = sent
			}
		}
	})

	return func() time.Time {
		cancel()
		renewing.Wait()
		return last
	}
}

func TestLeaderRenewsLeasesWhileItsLastFollowerRestarts(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Args: longTimeout})
	_, followers := c.roles()
	down := followers[0]
	down.Kill()

	// An ordinary assurance lasts for 100 ms. The round is repeated if the test itself was too slow for the window.
	c.await("a renewal 500 ms after the loss of the majority", func(context.Context) bool {
		leader, followers := c.roles()
		last := slices.DeleteFunc(followers, func(m *cluster.Member) bool { return m == down })[0]
		cli := c.client(leader)
		lease := c.grant(cli)
		c.awaitWindow(cli, last, lease)

		last.Kill()
		task.Sleep(c.ctx, 500*time.Millisecond)
		ctx, cancel := context.WithTimeout(c.ctx, time.Second)
		defer cancel()
		_, err := cli.KeepAliveOnce(ctx, lease)

		c.check(last.Restart(c.ctx))
		return err == nil
	})
}

// In each case, the voter that was missing returns just as the leader is cut off. The leader goes on renewing, and the
// others try to end its leases as soon as they can.
func TestWindowProtectsTheRenewalsOfAReplacedLeader(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(c *testCluster, leaderID uint64, last *cluster.Member){
		"unequal timeouts": func(*testCluster, uint64, *cluster.Member) {},
		"restart": func(c *testCluster, _ uint64, last *cluster.Member) {
			last.Kill()
			c.check(last.Start())
		},
		"removal": func(c *testCluster, leaderID uint64, last *cluster.Member) {
			cli := c.client(last)
			c.await("the removal of the old leader", func(ctx context.Context) bool {
				_, err := cli.MemberRemove(ctx, leaderID)
				return err == nil || errors.Is(err, rpctypes.ErrMemberNotFound)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startEmulated(t, 0, longTimeout...)
			leader, followers := c.roles()
			last, missing := followers[0], followers[1]
			c.SetArgs(shortTimeout)
			missing.Stop()
			c.check(missing.Restart(c.ctx))
			c.awaitFastElections()
			c.check(c.MoveLeader(c.ctx, leader))

			leaderID := c.idOf(leader)
			old := c.client(leader)
			revoked := c.grant(old)
			expiring, err := old.Grant(c.ctx, windowTTL)
			c.check(err)
			c.check(errorOf(old.Put(c.ctx, "expiring", "", clientv3.WithLease(expiring.ID))))
			stopRevoked := c.keepRenewing(old, revoked)
			stopExpiring := c.keepRenewing(old, expiring.ID)

			other := c.connected(missing)
			c.isolate(missing, true)
			c.awaitWindow(old, last, revoked)
			c.isolate(leader, true)
			c.net.Set(netns.Shape{}, netns.Both(slices.Index(c.Members(), last), slices.Index(c.Members(), missing))...)
			event(c, leaderID, last)

			revokedAt, goneAt := c.endLeases(other, revoked, expiring.ID)
			if late := stopRevoked().Sub(revokedAt); late > 0 {
				t.Errorf("a revoked lease was renewed, %v after the revocation", late)
			}
			if early := stopExpiring().Add(windowTTL * time.Second).Sub(goneAt); early > 0 {
				t.Errorf("a lease expired %v before the end of its TTL", early)
			}
		})
	}
}

// endLeases revokes one lease, and waits until another has expired with its key. It returns the times by which each had
// ended. It renews the second once, which removes the time that a new leader adds to a TTL.
func (c *testCluster) endLeases(cli *clientv3.Client, revoked, expiring clientv3.LeaseID) (revokedAt, goneAt time.Time) {
	c.t.Helper()
	c.await(fmt.Sprintf("the revocation of %x", revoked), func(ctx context.Context) bool {
		_, err := cli.Revoke(ctx, revoked)
		return err == nil || errors.Is(err, rpctypes.ErrLeaseNotFound)
	})
	revokedAt = time.Now()

	c.await("a renewal at the successor", func(ctx context.Context) bool {
		_, err := cli.KeepAliveOnce(ctx, expiring)
		return err == nil || errors.Is(err, rpctypes.ErrLeaseNotFound)
	})
	c.await("the expiry", func(ctx context.Context) bool {
		resp, err := cli.Get(ctx, "expiring")
		return err == nil && resp.Count == 0
	})
	return revokedAt, time.Now()
}
