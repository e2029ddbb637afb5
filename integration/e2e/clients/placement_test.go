//go:build e2e

package clients

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/ops/survey"
)

// awaitReason waits until a member explains the leader with the given words.
func (c *testCluster) awaitReason(m *cluster.Member, words string) {
	c.t.Helper()
	c.await(fmt.Sprintf("%s to say %q", m.Name, words), func(ctx context.Context) bool {
		a, err := m.Assess(ctx)
		return err == nil && strings.Contains(a.LeaderReason, words)
	})
}

// keepRequesting writes, reads and renews a lease through each of the members, until stop is called. No request
// may fail, although each requires a leader.
func (c *testCluster) keepRequesting(members ...*cluster.Member) (stop func()) {
	running, cancel := context.WithCancel(c.ctx)
	ctx := clientv3.WithRequireLeader(c.ctx)

	var wg sync.WaitGroup
	for _, m := range members {
		cli := c.client(m)
		lease := c.grant(cli)
		for name, request := range map[string]func() error{
			"write":   func() error { return errorOf(cli.Put(ctx, "key", "")) },
			"read":    func() error { return errorOf(cli.Get(ctx, "key")) },
			"renewal": func() error { return errorOf(cli.KeepAliveOnce(ctx, lease)) },
		} {
			wg.Go(func() {
				for ; running.Err() == nil; time.Sleep(10 * time.Millisecond) {
					if err := request(); err != nil {
						c.t.Errorf("a %s at %s has failed: %v", name, m.Name, err)
						return
					}
				}
			})
		}
	}
	return func() {
		cancel()
		wg.Wait()
	}
}

func TestPreferredMemberTakesOverAtNoCostUnlessTheOperatorChoosesAnother(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Args: inheritanceArgs()})
	s := c.beginSuccession()
	favorite, other := s.followers[0], s.followers[1]
	c.awaitReason(other, "no healthy voter of its priority is clearly nearer")

	c.SetArgs(inheritanceArgs("--dv-leader-priority=1"))
	favorite.Stop()
	c.check(favorite.Restart(c.ctx))
	stop := c.keepRequesting(c.Members()...)
	c.awaitReason(other, favorite.Name+", which has a higher priority (1 instead of 0)")
	c.awaitReason(other, favorite.Name+" leads because it has the highest priority")
	stop()
	s.expectInherited()

	c.check(c.MoveLeader(c.ctx, other))
	c.awaitReason(favorite, other.Name+" leads because the operator has chosen it")

	// The successor of a leader that shuts down is nobody's choice.
	other.Stop()
	c.awaitReason(s.leader, favorite.Name+" leads because it has the highest priority")
}

func TestLeaderStaysWhileAVoterWouldLoseWrites(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{})
	leader, followers := c.roles()

	for i, flag := range []string{"--dv-disable=retry", "--dv-leader-priority=1"} {
		c.SetArgs([]string{flag})
		followers[i].Stop()
		c.check(followers[i].Restart(c.ctx))
	}
	c.awaitReason(leader, "until "+followers[0].Name+" takes part")

	// Only the follower's own state shows the cause.
	c.await("the cause to be named", func(ctx context.Context) bool {
		evidence := survey.Evidence{Time: time.Now()}
		for _, m := range c.Members() {
			states, err := m.States(ctx)
			evidence.Answers = append(evidence.Answers, survey.Answer{States: states, Err: err})
		}
		reason := survey.Assess(evidence).LeaderReason
		return strings.Contains(reason, followers[0].Name+" runs an earlier version, or has fast elections, retry")
	})
	if n := c.countInLog(leader, "better placed"); n > 0 {
		t.Errorf("the leader has begun %d transfers", n)
	}
}
