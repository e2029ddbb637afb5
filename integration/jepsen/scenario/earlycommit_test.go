//go:build e2e

package scenario

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
)

// leaseTTL is the TTL of the tests' leases in seconds. It is longer than any test.
const leaseTTL = 1200

// No acknowledged write is lost and the history is linearizable (invariant T1) while followers
// commit early and serve quorum reads.
func TestEarlyCommitSurvivesLeaderChanges(t *testing.T) {
	dv, stock := build(t, cluster.EtcdDV), build(t, cluster.Etcd)
	s := startEarlyCommit(t, cluster.Config{Binary: dv}, time.Second/2)
	s.step("leases", s.checkLeases)
	for range 8 {
		s.step("transfer leadership", s.transferLeadership)
	}
	s.step("kill the leader", s.killLeader)
	last := s.cluster.Members()[clusterSize-1]
	for _, binary := range []string{stock, dv} {
		s.step("restart with "+filepath.Base(binary), func(ctx context.Context) error {
			last.Stop()
			last.SetBinary(binary)
			return last.Restart(ctx)
		})
		s.step("kill the leader", s.killLeader)
	}
	s.step("leases", s.checkLeases)
	s.finishEarlyCommit()
}

// startEarlyCommit starts a cluster with frequent corruption checks, and clients at two of its members. etcd's
// check raises an alarm if a follower is ahead of the leader, so it must wait for early commits.
func startEarlyCommit(t *testing.T, cfg cluster.Config, rest time.Duration) *loadedCluster {
	t.Helper()
	cfg.Args = []string{"--corrupt-check-time=1s"}
	return startLoaded(t, cfg, 2, rest)
}

// finishEarlyCommit is like finish. It also requires that etcd has raised no alarm, and that some member has used both
// early commit and quorum reads.
func (s *loadedCluster) finishEarlyCommit() []*history.Op {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), stepTimeout)
	defer cancel()
	used := false
	for _, m := range s.cluster.Members() {
		status, err := m.Status(ctx)
		must(s.T, err)
		if len(status.Errors) > 0 {
			s.Errorf("%s has alarms: %v", m.Name, status.Errors)
		}
		states, err := m.States(ctx)
		must(s.T, err)
		for _, state := range states {
			counters := state.Follower
			s.Logf("%s: %+v", m.Name, *counters)
			used = used || counters.EarlyCommits > 0 && counters.QuorumReads > 0
		}
	}
	if !used {
		s.Error("no member used both early commit and quorum reads")
	}
	return s.finish()
}

// roles returns the leader and one of the followers to which the workload's clients are connected.
func (s *loadedCluster) roles(ctx context.Context) (leader, follower *cluster.Member) {
	s.Helper()
	leader, err := s.cluster.Leader(ctx)
	must(s.T, err)
	return leader, otherThan(s.cluster, leader)
}

// otherThan returns the first member of c that is not m.
func otherThan(c *cluster.Cluster, m *cluster.Member) *cluster.Member {
	if first := c.Members()[0]; first != m {
		return first
	}
	return c.Members()[1]
}

// roleClients returns clients of the two members that roles returns. The clients are closed when ctx is done.
func (s *loadedCluster) roleClients(ctx context.Context) (atLeader, atFollower *clientv3.Client) {
	s.Helper()
	connect := func(m *cluster.Member) *clientv3.Client {
		client, err := m.Client()
		must(s.T, err)
		context.AfterFunc(ctx, func() { client.Close() })
		return client
	}
	leader, follower := s.roles(ctx)
	return connect(leader), connect(follower)
}

// transferLeadership makes a follower the leader. Raft abandons a transfer that takes longer than an
// election timeout, and etcd does not report that, so the request is repeated.
func (s *loadedCluster) transferLeadership(ctx context.Context) error {
	const attemptTimeout = 5 * time.Second
	_, follower := s.roles(ctx)
	return poll.Retry(ctx, func() error {
		attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
		defer cancel()
		return s.cluster.MoveLeader(attempt, follower)
	})
}

// killLeader kills the leader, waits until the other members accept writes, and restarts the former leader.
func (s *loadedCluster) killLeader(ctx context.Context) error {
	leader, _ := s.roles(ctx)
	leader.Kill()
	if err := s.awaitWrites(ctx, s.rest); err != nil {
		return err
	}
	return leader.Restart(ctx)
}

// checkLeases grants and revokes leases at a follower, and verifies that the leader reflects each change immediately.
func (s *loadedCluster) checkLeases(ctx context.Context) error {
	atLeader, atFollower := s.roleClients(ctx)
	var errs []error
	for i := range 30 {
		lease, err := atFollower.Grant(ctx, leaseTTL)
		if err != nil {
			return err
		}
		if i%2 == 1 { // In the other iterations the renewal is the first request to reach the leader.
			all, err := atLeader.Leases(ctx)
			if err != nil {
				return err
			}
			if !slices.Contains(all.Leases, clientv3.LeaseStatus{ID: lease.ID}) {
				errs = append(errs, fmt.Errorf("the leader does not list lease %d", i))
			}
		}
		if _, err := atLeader.KeepAliveOnce(ctx, lease.ID); err != nil {
			errs = append(errs, fmt.Errorf("renew lease %d: %w", i, err))
		}
		if left, err := atLeader.TimeToLive(ctx, lease.ID); err != nil {
			return err
		} else if left.TTL <= 0 {
			errs = append(errs, fmt.Errorf("the leader reports TTL %d for lease %d, want more than 0", left.TTL, i))
		}
		if _, err := atFollower.Revoke(ctx, lease.ID); err != nil {
			return err
		}
		if _, err := atLeader.KeepAliveOnce(ctx, lease.ID); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			errs = append(errs, fmt.Errorf("renewing revoked lease %d returned %v, want %v", i, err, rpctypes.ErrLeaseNotFound))
		}
	}
	return errors.Join(errs...)
}
