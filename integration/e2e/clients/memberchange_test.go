//go:build e2e

package clients

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/dev/testenv"
)

func (c *testCluster) idOf(m *cluster.Member) uint64 {
	c.t.Helper()
	status, err := m.Status(c.ctx)
	c.check(err)
	return status.Header.MemberId
}

// startFiveForShrinking starts five members that can be removed at once. It returns the leader's disk
// and the followers.
func startFiveForShrinking(t *testing.T) (*testCluster, *fault.SyncGate, []*cluster.Member) {
	testenv.Require(t, testenv.Kernel(5, 8))
	disks := make([]fault.SyncGate, 5)
	c := start(t, cluster.Config{
		Size: len(disks),
		Args: []string{"--strict-reconfig-check=false"},
		// Stock etcd ignores this variable, whereas it would reject the flag.
		Env: map[string]string{"ETCD_DV_ELECTIONS": "off"},
		Placement: func(i int, dir string) (cluster.Placement, error) {
			return placeBehind(&disks[i])(i, dir)
		},
	})

	leader, followers := c.roles()
	disk := &disks[slices.Index(c.Members(), leader)]
	t.Cleanup(disk.Resume)
	return c, disk, followers
}

// A leader that accepted the second removal would count five voters while its followers count three.
func TestLeaderThatCannotApplyHoldsSecondMemberChange(t *testing.T) {
	t.Parallel()
	c, disk, followers := startFiveForShrinking(t)
	cli := c.connected(followers[0])
	first, second := c.idOf(followers[2]), c.idOf(followers[3])

	disk.StallDatabase()
	c.await("the leader's database to stall", func(ctx context.Context) bool {
		return errorOf(cli.Put(ctx, "k", "v")) == nil && disk.Delayed() == nil
	})
	c.check(errorOf(cli.Put(c.ctx, "the leader cannot apply this", "v")))
	c.check(errorOf(cli.MemberRemove(c.ctx, first)))

	removed := make(chan error, 1)
	go func() { removed <- errorOf(cli.MemberRemove(c.ctx, second)) }()
	select {
	case err := <-removed:
		t.Fatalf("the second removal returned %v before the leader had applied the first", err)
	case <-time.After(time.Second):
	}
	c.check(errorOf(cli.Put(c.ctx, "writes are not held", "v")))

	disk.Resume()
	c.check(<-removed)
}

// The follower applies the first removal and forwards the second while the leader waits for its disk.
func TestConsecutiveMemberChangesSucceedThroughFollower(t *testing.T) {
	t.Parallel()
	c, disk, followers := startFiveForShrinking(t)
	cli := c.connected(followers[0])
	ids := []uint64{c.idOf(followers[2]), c.idOf(followers[3])}

	disk.SlowDown(100 * time.Millisecond)
	busy, stop := context.WithCancel(c.ctx)
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop()
	for range 4 {
		writers.Go(func() {
			for busy.Err() == nil {
				_, _ = cli.Put(busy, "busy", "")
			}
		})
	}

	for _, id := range ids {
		c.check(errorOf(cli.MemberRemove(c.ctx, id)))
	}
}

// The removal of a live member passes etcd's check for seconds after the leader has hung. It would
// leave one live voter of two.
func TestMemberRemovalDoesNotCostTheQuorumWhenLeaderHangs(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Args: []string{"--dv-suspect-after=300ms"}})

	// etcd allows membership changes only after the members have been connected for five seconds.
	c.await("a healthy cluster", func(ctx context.Context) bool {
		states, err := c.Members()[0].States(ctx)
		return err == nil && time.Since(states[0].Started) > 7*time.Second
	})

	leader, followers := c.roles()
	cli := c.connected(followers[0])
	other := c.idOf(followers[1])

	// A leader that still runs would rightly accept the removal.
	c.check(leader.Pause())
	c.check(leader.WaitPaused(c.ctx))

	r := &requests{c: c}
	r.expect("update of a member", nil, func(ctx context.Context) error {
		return errorOf(cli.MemberUpdate(ctx, other, []string{followers[1].PeerURL}))
	})

	for _, when := range []string{"before", "after"} {
		r.expect("removal "+when+" the election", nil, func(ctx context.Context) error {
			_, err := cli.MemberRemove(ctx, other)
			if err == nil {
				return errors.New("the member was removed")
			}
			if errors.Is(err, rpctypes.ErrUnhealthy) || strings.Contains(err.Error(), "was not applied") {
				return nil
			}
			return err
		})
		r.wg.Wait()
	}
	c.check(errorOf(cli.Put(c.ctx, "k", "v")))
}
